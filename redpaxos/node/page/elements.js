// Writes text, lists and plots into the page. Names come from users, so they reach it only as text nodes.
const SAMPLE_COUNT = 60;
// Workers commit about once a second, so a rate is the mean of this many intervals.
const INTERVAL_COUNT = 3;
// The first alternatives are the places where an invisible character changes the shape of the text: in an emoji, inside
// a word in Arabic script, and after an Indic virama. The group has all others, which could disguise a name.
const INVISIBLE = new RegExp(
  [
    /\p{RGI_Emoji}/v,
    /(?<=\p{Script=Arabic}\p{M}*)[\u200c\u200d](?=\p{Script=Arabic})/v,
    /(?<=[\u094d\u09cd\u0a4d\u0acd\u0b4d\u0bcd\u0c4d\u0ccd\u0d4d\u0dca])[\u200c\u200d]/v,
    /([[\p{Cc}\p{Cf}\p{Cs}\p{Z}\p{Default_Ignorable_Code_Point}\u2800]--\x20]|^ +| +$)/v,
  ]
    .map((part) => part.source)
    .join("|"),
  "gv",
);
const texts = new WeakMap();

export const find = (selector, parent = document) => parent.querySelector(selector);
export const numberText = (number, digits = 0) => number.toLocaleString("en", { maximumFractionDigits: digits });

function element(tag, ...children) {
  const made = document.createElement(tag);
  made.append(...children);
  return made;
}

// An escape is written as in the terminal, and is highlighted, so that no name can imitate one.
function escaped(text) {
  const parts = [];
  let end = 0;
  for (const { 1: hidden, index } of text.matchAll(INVISIBLE)) {
    if (!hidden) continue;
    const codes = [...hidden].map((character) => `\\x${character.codePointAt(0).toString(16).padStart(2, "0")}`);
    parts.push(text.slice(end, index), element("mark", codes.join("")));
    end = index + hidden.length;
  }
  return [...parts, text.slice(end)];
}

// Unchanged text is not touched, so that it can be copied.
function write(target, text, partsOf) {
  if (texts.get(target) === text) return;
  texts.set(target, text);
  target.replaceChildren(...partsOf(text));
}

export const setText = (target, text) => write(target, text, escaped);

// Write a sentence, whose commands are in backticks.
export function setMessage(target, text) {
  write(target, text, () =>
    text.split(/`(redpaxos [^`]*)`/).flatMap((part, place) => {
      const [, before, words, after] = part.match(/^( *)(.*?)( *)$/s);
      return place % 2 ? element("code", ...escaped(part)) : [before, ...escaped(words), after];
    }),
  );
}

// Give the parent one child for each item. A kind is a tag, or # and the id of a template.
export function fill(parent, kind, items, show) {
  const make = () => (kind.startsWith("#") ? find(kind).content.firstElementChild.cloneNode(true) : element(kind));
  while (parent.children.length > items.length) parent.lastElementChild.remove();
  items.forEach((item, place) => show(parent.children[place] ?? parent.appendChild(make()), item, place));
}

// Show labelled figures in a <dl>. Each has a label, a text, and optionally a tone.
export function showFigures(list, figures) {
  fill(list, "#figure", figures, (figure, [label, text, tone = ""]) => {
    setText(figure.firstChild, label);
    setText(figure.lastChild, text || "–");
    figure.lastChild.className = tone;
  });
}

// The values of a figure since the page was opened.
export class Curve {
  values = [];
  latest = NaN;

  add(value) {
    this.latest = value;
    if (Number.isFinite(value)) this.values = [...this.values, value].slice(-SAMPLE_COUNT);
  }

  // Write the latest value into the parent's <b>, and plot all of them in its <svg>.
  show(parent, unit = "") {
    const { latest, values } = this;
    setText(find("b", parent), Number.isFinite(latest) ? numberText(latest, latest < 10 ? 1 : 0) + unit : "–");
    const top = Math.max(...values) || 1;
    // The picture is 100 wide and 30 high, and y grows downwards: 0 is drawn at 29, and the highest value at 2.
    const points = values.map((each, place) => `${(100 * place) / (values.length - 1)},${29 - (27 * each) / top}`);
    const [area, line] = parent.querySelectorAll("path");
    area.setAttribute("d", values.length > 1 ? `M${points.join(" ")} V30 H0 Z` : "");
    line.setAttribute("d", values.length > 1 ? `M${points.join(" ")}` : "");
  }
}

// The growth of a counter per second.
export class Rate extends Curve {
  #readings = [];

  read(time, count) {
    if (count < this.#readings.at(-1)?.count) this.#readings = []; // The counter has been reset.
    const first = this.#readings[0];
    this.add(first ? (count - first.count) / (time - first.time) : NaN);
    this.#readings = [...this.#readings, { time, count }].slice(-INTERVAL_COUNT);
  }
}
