// Shows what /overview says. Names come from users, so they reach the page only as textContent.
const PAUSE_MILLISECONDS = 1500;
const ROW_COUNT = 50;
const TONES = { leads: "good", waiting: "warn", restoring: "warn", "no leader": "warn", "no answer": "bad" };
const byId = (id) => document.getElementById(id);
const make = (tag, properties) => Object.assign(document.createElement(tag), properties);
const sections = new Map();

// Text that stays the same is not touched, so that it can be selected and copied.
function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

function fill(parent, tag, items, show) {
  while (parent.children.length > items.length) parent.lastChild.remove();
  items.forEach((item, place) => show(parent.children[place] ?? parent.appendChild(make(tag)), item, place));
}

// Add a section, and return the function that shows a table in it.
function addSection(title) {
  const [note, table, more] = [make("p"), make("table"), make("p")];
  const filter = make("input", { type: "search", placeholder: "Filter", ariaLabel: `Filter ${title}` });
  const [head, body] = [table.createTHead().insertRow(), table.createTBody()];
  byId("tables").appendChild(make("section")).append(make("h2", { textContent: title }), note, filter, table, more);
  return function show(data) {
    const wanted = filter.value.toLowerCase();
    const rows = data.rows.filter((row) => row.some((cell) => cell.toLowerCase().includes(wanted)));
    filter.oninput = () => show(data);
    filter.hidden = data.rows.length <= 10 && !wanted;
    table.hidden = rows.length === 0;
    setText(note, data.note);
    setText(more, rows.length > ROW_COUNT ? `${rows.length - ROW_COUNT} more: use the filter.` : wanted && !rows.length ? "Nothing matches." : "");
    fill(head, "th", data.columns, setText);
    fill(body, "tr", rows.slice(0, ROW_COUNT), (line, row) =>
      fill(line, "td", row, (cell, text, place) => {
        setText(cell, text);
        cell.dataset.column = data.columns[place];
        cell.className = data.columns[place] === "state" ? (TONES[text] ?? "") : text.length > 20 ? "long" : "";
      }),
    );
  };
}

function showVerdict(tone, headline, line) {
  byId("verdict").className = tone;
  setText(byId("headline"), headline);
  setText(byId("line"), line);
  document.title = `${headline} · ${byId("cluster").textContent} · redpaxos`;
}

function show(overview) {
  setText(byId("cluster"), overview.cluster);
  if (!overview.well) showVerdict("bad", "Nothing can be written", overview.line);
  else if (overview.warnings.length) showVerdict("warn", "Working, with warnings", overview.line);
  else showVerdict("good", "All is well", overview.line);
  setText(byId("facts"), [...overview.facts, `seen from ${overview.served_by} at ${new Date().toLocaleTimeString()}`].join(" · "));
  fill(byId("warnings"), "li", overview.warnings, setText);
  for (const table of overview.tables) {
    if (!sections.has(table.title)) sections.set(table.title, addSection(table.title));
    sections.get(table.title)(table);
  }
}

async function refresh() {
  try {
    if (document.hidden) return;
    const response = await fetch("overview", { signal: AbortSignal.timeout(10000) });
    if (!response.ok) throw new Error(await response.text());
    show(await response.json());
    byId("tables").className = "";
  } catch (error) {
    showVerdict("bad", "No news from this node", `${error.message.trim()}. The page of another node may know more.`);
    byId("tables").className = "stale";
  } finally {
    setTimeout(refresh, PAUSE_MILLISECONDS);
  }
}

refresh();
