// Renders the data from /overview. Names come from users, so they reach the page only as textContent.
const PAUSE_MILLISECONDS = 1000;
const ROW_COUNT = 25;
const SAMPLE_COUNT = 60;
const STATE_TONES = { leads: "good", follows: "plain", "no answer": "bad", stalled: "bad", hung: "bad" };
const SERVER_TONES = { carries: "good", standby: "plain", unreachable: "bad" };
const COUNT_TONES = { damaged: "bad", repaired: "warn", parked: "warn" };
// How the values of /overview are displayed.
const LABELS = { leads: "leader", follows: "follower", "no answer": "no response", carries: "active" };
// The figures on a node's card, and the early warning that marks one.
const FIGURES = ["slots", "behind", "waiting", "sync", "disk free", "memory"];
const WARNINGS = { sync: "sync_slow", "disk free": "disk_low" };

const find = (selector) => document.querySelector(selector);
const numberText = (number, digits = 0) => number.toLocaleString("en", { maximumFractionDigits: digits });
const samples = { rate: [], read: [] };
let former = null; // The previous overview's figures, for computing the slot rate.

// Invisible characters are shown as the terminal shows them. Unchanged text is not touched, so that it can be copied.
function setText(element, text) {
  const shown = text.replace(/[\p{Cc}\p{Cf}]/gu, (character) => `\\x${character.codePointAt(0).toString(16).padStart(2, "0")}`);
  if (element.textContent !== shown) element.textContent = shown;
}

// Give the parent one child for each item. A kind is a tag, or # and the id of a template.
function fill(parent, kind, items, show) {
  const make = () => (kind.startsWith("#") ? find(kind).content.firstElementChild.cloneNode(true) : document.createElement(kind));
  while (parent.children.length > items.length) parent.lastElementChild.remove();
  items.forEach((item, place) => show(parent.children[place] ?? parent.appendChild(make()), item, place));
}

function showVerdict(tone, headline, line) {
  find("#verdict").className = tone;
  setText(find("#headline"), headline);
  setText(find("#line"), line);
  document.title = [headline, find("#cluster").textContent, "redpaxos"].filter(Boolean).join(" · ");
}

// Show a figure, above a chart of its history since the page was opened.
function showCurve(name, value, unit) {
  setText(find(`#${name} b`), Number.isFinite(value) ? numberText(value, value < 10 ? 1 : 0) + unit : "–");
  const values = (samples[name] = [...samples[name], value].filter(Number.isFinite).slice(-SAMPLE_COUNT));
  if (values.length < 2) return;
  const top = Math.max(...values) || 1;
  // The picture is 100 wide and 30 high, and y grows downwards: 0 is drawn at 29, and the highest value at 2.
  const curve = `M${values.map((each, place) => `${(100 * place) / (values.length - 1)},${29 - (27 * each) / top}`).join(" ")}`;
  find(`#${name} path:first-child`).setAttribute("d", `${curve} V30 H0 Z`);
  find(`#${name} path:last-child`).setAttribute("d", curve);
}

function showFigures({ figures, leader, facts }) {
  setText(find("#leader b"), leader || "none");
  setText(find("#leader p"), facts[0] ?? "");
  setText(find("#held b"), "locks" in figures ? numberText(figures.locks) : "–");
  setText(find("#held p"), "locks" in figures ? `${numberText(figures.waiters)} waiting` : "");
  // A node answers several requests with the same overview.
  if (figures.time === former?.time) return;
  showCurve("rate", former?.slots ? Math.max(0, figures.slots - former.slots) / (figures.time - former.time) : NaN, "");
  showCurve("read", figures.read_seconds * 1000, " ms");
  former = figures;
}

// Only a proposer can lead, so only a proposer is called a follower.
function stateLabel(state, roles) {
  if (state === "follows" && !roles.includes("proposer")) return "ready";
  return LABELS[state] ?? state;
}

function showNodes(table, nodes) {
  setText(find("#nodes > p"), table.note);
  fill(find("#nodes > div"), "#node", table.rows, (card, row, place) => {
    const cell = (column) => row[table.columns.indexOf(column)];
    const [title, roles, figures, servers] = card.children;
    card.className = STATE_TONES[cell("state")] ?? "warn";
    setText(title.firstChild, cell("node"));
    setText(title.lastChild, stateLabel(cell("state"), nodes[place].roles));
    setText(roles, nodes[place].roles.join(", ") || "roles unknown");
    fill(figures, "#figure", FIGURES, (figure, column) => {
      setText(figure.firstChild, column);
      setText(figure.lastChild, cell(column) || "–");
      figure.lastChild.className = nodes[place].warnings.includes(WARNINGS[column]) ? "warn" : "";
    });
    fill(servers, "li", nodes[place].servers, (line, server) => {
      line.className = server.connect_problem ? "warn" : SERVER_TONES[server.state];
      const problem = server.connect_problem ? "new connections fail" : server.problem;
      setText(line, `Redis ${server.address} · ${LABELS[server.state] ?? server.state}${problem && `: ${problem}`}`);
    });
  });
}

// Show a table in the section with this id, or hide the section if there is no table.
function showTable(id, table) {
  find(`#${id}`).hidden = !table;
  if (!table) return;
  setText(find(`#${id} > p`), table.note);
  fill(find(`#${id} thead tr`), "th", table.columns, setText);
  fill(find(`#${id} tbody`), "tr", table.rows, (line, row) =>
    fill(line, "td", row, (cell, text, place) => {
      setText(cell, text || "–");
      cell.className = text === "0" ? "" : (COUNT_TONES[table.columns[place]] ?? "");
    }),
  );
}

function showChanges(table) {
  setText(find("#changes > p"), table.note);
  fill(find("#changes ol"), "#change", table.rows, (line, [when, leader, why]) =>
    [leader, when, why].forEach((text, place) => setText(line.children[place], text)),
  );
}

// Show the first locks that match the filter. A short list needs no filter, so it is hidden there.
function showLocks(table) {
  const filter = find("#locks input");
  const wanted = filter.value.toLowerCase();
  const rows = table.rows.filter((row) => row.some((cell) => cell.toLowerCase().includes(wanted)));
  const hiddenCount = rows.length - ROW_COUNT;
  filter.oninput = () => showLocks(table);
  filter.hidden = table.rows.length <= 10 && !wanted;
  setText(find("#locks > p"), table.note);
  setText(find("#more"), hiddenCount > 0 ? `${numberText(hiddenCount)} more: use the filter.` : wanted && !rows.length ? "Nothing matches." : "");
  fill(find("#locks ul"), "li", rows.slice(0, ROW_COUNT), (line, row) =>
    fill(line, "span", row, (cell, text, place) => {
      setText(cell, text);
      cell.dataset.column = table.columns[place];
    }),
  );
}

function show(overview) {
  const [nodes, changes, locks] = overview.tables;
  setText(find("#cluster"), overview.cluster);
  setText(find("#source"), `served by ${overview.served_by} at ${new Date().toLocaleTimeString()} ·`);
  if (overview.logs_differ) showVerdict("bad", "Logs differ", overview.line);
  else if (!overview.healthy) showVerdict("bad", "Unavailable", overview.line);
  else if (overview.full) showVerdict("bad", "Full", overview.line);
  else if (overview.warnings.length) showVerdict("warn", "Healthy, with warnings", overview.line);
  else showVerdict("good", "Healthy", overview.line);
  fill(find("#warnings"), "li", overview.warnings, setText);
  showFigures(overview);
  showNodes(nodes, overview.nodes);
  for (const id of ["log", "consumers", "parked"]) showTable(id, overview[id]);
  showChanges(changes);
  showLocks(locks);
}

// Fetch and show the overview, and repeat after a pause, even after an error. A hidden tab sends no requests.
async function refresh() {
  try {
    if (document.hidden) return;
    const response = await fetch("overview", { signal: AbortSignal.timeout(10000) });
    if (!response.ok) throw new Error(await response.text());
    show(await response.json());
    Object.assign(find("main"), { className: "", hidden: false });
  } catch (error) {
    showVerdict("bad", "No status from this node", `${error.message.trim().replace(/[.?]$/, "")}. Try another node's status page.`);
    find("main").className = "stale";
  } finally {
    setTimeout(refresh, PAUSE_MILLISECONDS);
  }
}

refresh();
