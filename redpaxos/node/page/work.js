// Renders the consumers and queues, and their totals.
import { Curve, Rate, fill, find, numberText, setMessage, setText, showFigures } from "./elements.js";

const WORKER_COUNT = 4;
// A shorter list needs no filter.
const FILTERED_COUNT = 8;
const STOPPING_MARKS = ["overtaken", "blocked"];
const FIGURE_TONES = { parked: "warn", "behind them": "warn" };
const STREAM_TONES = { "slow call": "warn", parked: "warn", waiting: "plain" };

const totalRate = new Curve();
let rates = new Map(); // By consumer.

const sum = (numbers) => numbers.reduce((total, each) => total + each, 0);
const counted = (count, noun) => `${numberText(count)} ${noun}${count === 1 ? "" : "s"}`;
const toneOf = (mark) => (STOPPING_MARKS.includes(mark) ? "bad" : "warn");

// Extend the plots by a new overview.
export function noteWork({ work, figures }) {
  if (!work.consumers) return;
  rates = new Map(work.consumers.map(({ name }) => [name, rates.get(name) ?? new Rate()]));
  for (const { name, handled } of work.consumers) rates.get(name).read(figures.time, handled);
  const known = [...rates.values()].map((rate) => rate.latest).filter(Number.isFinite);
  totalRate.add(known.length ? sum(known) : NaN);
}

function showTotal(id, count, note, tone = "") {
  setText(find(`#${id} b`), numberText(count));
  setText(find(`#${id} p`), note);
  find(`#${id}`).className = tone;
}

function showTotals(consumers, delayed) {
  const total = (label) => sum(consumers.map(({ figures }) => figures[label]));
  const idleCount = consumers.filter(({ workers }) => !workers.length).length;
  const overdue = delayed.overdue_seconds ? `${numberText(delayed.overdue_seconds)} s overdue` : "none overdue";
  find("#totals").hidden = !consumers.length && !delayed.count;
  totalRate.show(find("#handled"));
  showTotal("workers", total("workers"), `for ${counted(consumers.length, "consumer")}${idleCount ? `, ${numberText(idleCount)} without` : ""}`);
  showTotal("parked", total("parked"), `${numberText(total("waiting"))} waiting for a retry`, total("parked") ? "warn" : "");
  showTotal("delayed", delayed.count ?? 0, overdue);
}

function showStream(line, { state, stream, revision, detail, behind }) {
  const [label, name, rest] = line.children;
  const [text, place] = rest.children;
  label.className = `pill ${STREAM_TONES[state]}`;
  setText(label, state);
  setText(name, stream || "–");
  setText(text, detail);
  setText(place, `revision ${revision}${behind ? ` · ${numberText(behind)} behind it` : ""}`);
}

function showConsumer(card, { name, kind, prefix, marks, workers, figures, streams, unlisted }) {
  card.className = marks.length ? toneOf(marks[0]) : "plain";
  card.dataset.name = name;
  setText(find("h3", card), name);
  setText(find(".kind", card), kind);
  setText(find(".prefix", card), prefix);
  fill(find(".marks", card), "span", marks, (pill, mark) => {
    pill.className = `pill ${toneOf(mark)}`;
    setText(pill, mark);
  });
  const moreWorkers = workers.length > WORKER_COUNT ? ` and ${workers.length - WORKER_COUNT} more` : "";
  setText(find(".workers", card), workers.slice(0, WORKER_COUNT).join(", ") + moreWorkers);
  showFigures(
    find("dl", card),
    Object.entries(figures).map(([label, count]) => [label, numberText(count), count ? FIGURE_TONES[label] : "zero"]),
  );
  rates.get(name).show(find(".rate", card), "/s");
  fill(find("ul", card), "#stream", streams, showStream);
  setText(find(".unlisted", card), unlisted);
}

// While the consumers are unknown, the last ones stay in grey, below a note that says why.
export function showWork(overview) {
  const { note, consumers } = overview.work;
  const list = find("#consumers");
  const filter = find("#work input");
  setMessage(find("#work > p"), note);
  for (const part of [list, find("#totals")]) part.classList.toggle("stale", !consumers);
  filter.oninput = () => showWork(overview);
  if (!consumers) return;
  const wanted = filter.value.toLowerCase();
  const matches = ({ name, prefix, marks, streams }) =>
    [name, prefix, ...marks, ...streams.map((each) => each.stream)].some((text) => text.toLowerCase().includes(wanted));
  filter.hidden = consumers.length <= FILTERED_COUNT && !wanted;
  showTotals(consumers, overview.delayed);
  fill(list, "#consumer", consumers.filter(matches), showConsumer);
  setText(find("#work .more"), wanted && !list.children.length ? "Nothing matches." : "");
}
