// Polls /overview, and renders the verdict, the warnings and the cluster.
import { Curve, Rate, fill, find, numberText, setMessage, setText, showFigures } from "./elements.js";
import { noteWork, showWork } from "./work.js";

const PAUSE_MILLISECONDS = 1000;
// A hidden tab still shows the verdict in its title.
const HIDDEN_PAUSE_MILLISECONDS = 5000;
const TIMEOUT_SECONDS = 10;
// Further warnings are folded, so that they do not push the work out of sight.
const WARNING_COUNT = 6;
const ROW_COUNT = 25;
const STATE_TONES = { leads: "good", follows: "plain", "no answer": "bad", stalled: "bad", hung: "bad" };
const SERVER_TONES = { carries: "good", standby: "plain", unreachable: "bad" };
const COUNT_TONES = { damaged: "bad", repaired: "warn" };
// How the values of /overview are displayed.
const LABELS = { leads: "leader", follows: "follower", "no answer": "no response", carries: "active" };
// The figures on a node's card, and the early warning that marks one.
const FIGURES = ["slots", "behind", "waiting", "sync", "disk free", "memory"];
const WARNINGS = { sync: "sync_slow", "disk free": "disk_low" };

const slotRate = new Rate();
const readTime = new Curve();
let notedTime = 0; // That of the last overview that has extended the plots.
let endPause = () => {};

function showVerdict(tone, headline, line) {
  find("#verdict").className = tone;
  setText(find("#headline"), headline);
  setMessage(find("#line"), line);
  document.title = [headline, find("#cluster").textContent, "redpaxos"].filter(Boolean).join(" · ");
}

function showWarnings(warnings) {
  const folded = warnings.slice(WARNING_COUNT);
  fill(find("#warnings > ul"), "li", warnings.slice(0, WARNING_COUNT), setMessage);
  fill(find("#warnings details ul"), "li", folded, setMessage);
  setText(find("#warnings summary"), `${numberText(folded.length)} more`);
  find("#warnings details").hidden = !folded.length;
}

// A node answers several requests with the same overview, which extends the plots only once.
function note(overview) {
  const { figures } = overview;
  if (figures.time === notedTime) return;
  notedTime = figures.time;
  if (figures.slots) slotRate.read(figures.time, figures.slots);
  else slotRate.add(NaN);
  readTime.add(figures.read_seconds * 1000);
  noteWork(overview);
}

function showCluster({ figures, leader, facts, details }) {
  setText(find("#leader b"), leader || "none");
  setText(find("#leader p"), facts[0] ?? "");
  setText(find("#held b"), "locks" in figures ? numberText(figures.locks) : "–");
  setText(find("#held p"), "locks" in figures ? `${numberText(figures.waiters)} waiting` : "");
  slotRate.show(find("#rate"));
  readTime.show(find("#read"), " ms");
  fill(find("#details ul"), "li", details, setMessage);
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
    card.dataset.name = cell("node");
    setText(title.firstChild, cell("node"));
    setText(title.lastChild, stateLabel(cell("state"), nodes[place].roles));
    setText(roles, nodes[place].roles.join(", ") || "roles unknown");
    const toneOf = (column) => (nodes[place].warnings.includes(WARNINGS[column]) ? "warn" : "");
    showFigures(figures, FIGURES.map((column) => [column, cell(column), toneOf(column)]));
    fill(servers, "li", nodes[place].servers, (line, server) => {
      line.className = server.connect_problem ? "warn" : SERVER_TONES[server.state];
      const problem = server.connect_problem ? "new connections fail" : server.problem;
      setText(line, `Redis ${server.address} · ${LABELS[server.state] ?? server.state}${problem && `: ${problem}`}`);
    });
  });
}

// On a phone, each row becomes a block, and each cell shows its column's name.
function showLog(table) {
  setText(find("#log > p"), table.note);
  fill(find("#log thead tr"), "th", table.columns, setText);
  fill(find("#log tbody"), "tr", table.rows, (line, row) =>
    fill(line, "td", row, (cell, text, place) => {
      setText(cell, text || "–");
      cell.dataset.column = table.columns[place];
      cell.className = text && text !== "0" ? (COUNT_TONES[table.columns[place]] ?? "") : "";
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
  setText(find("#locks .more"), hiddenCount > 0 ? `${numberText(hiddenCount)} more: use the filter.` : wanted && !rows.length ? "Nothing matches." : "");
  fill(find("#locks ul"), "li", rows.slice(0, ROW_COUNT), (line, row) =>
    fill(line, "span", row, (cell, text, place) => {
      setText(cell, text);
      cell.dataset.column = table.columns[place];
    }),
  );
}

function show(overview) {
  setText(find("#cluster"), overview.cluster);
  setText(find("#source"), `served by ${overview.served_by} at ${new Date().toLocaleTimeString()} ·`);
  showVerdict(overview.tone, overview.headline, overview.line);
  // A node without a connection knows nothing else.
  find("main").classList.toggle("stale", !overview.tables.length);
  if (!overview.tables.length) return;
  const [nodes, changes, locks] = overview.tables;
  find("main").hidden = false;
  note(overview);
  showWarnings(overview.warnings);
  showWork(overview);
  showCluster(overview);
  showNodes(nodes, overview.nodes);
  showLog(overview.log);
  showChanges(changes);
  showLocks(locks);
}

function showFailure(problem) {
  const advice = "The cluster may still work: open another node's status page, or run `redpaxos status`.";
  showVerdict("bad", "No status from this node", `${problem.trim().replace(/[.?]$/, "")}. ${advice}`);
  find("main").classList.add("stale");
}

async function refresh() {
  let overview;
  try {
    const response = await fetch("overview", { signal: AbortSignal.timeout(1000 * TIMEOUT_SECONDS) });
    if (!response.ok) return showFailure(`The node answers: ${await response.text()}`);
    overview = await response.json();
  } catch (error) {
    const problem = error.name === "TimeoutError" ? `has not answered for ${TIMEOUT_SECONDS} seconds` : "is down or unreachable";
    return showFailure(`The node at ${location.host} ${problem}`);
  }
  show(overview);
}

async function poll() {
  try {
    await refresh();
  } finally {
    await new Promise((resolve) => {
      endPause = resolve;
      setTimeout(resolve, document.hidden ? HIDDEN_PAUSE_MILLISECONDS : PAUSE_MILLISECONDS);
    });
    poll();
  }
}

document.addEventListener("visibilitychange", () => document.hidden || endPause());
// A tab that the browser has suspended cannot follow the cluster, so it must not keep a verdict.
document.addEventListener("freeze", () => showVerdict("plain", "Paused", "The browser has suspended this tab."));
poll();
