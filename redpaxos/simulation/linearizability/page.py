"""Render histories as a self-contained HTML page, and show why one is not linearizable.

Each client has a track, and each operation is a bar. Time runs to the right with one step for each event, so only
overlaps matter. The dots show when operations take effect in the longest order that the model allows. The red bar is
the operation that fits nowhere.
"""

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from html import escape
from itertools import groupby
from math import inf
from operator import attrgetter, itemgetter
from typing import Any

from redpaxos.simulation.linearizability.check import Inconclusive, Linearizable, NotLinearizable, check
from redpaxos.simulation.linearizability.history import Operation, RecordedOutcome
from redpaxos.simulation.linearizability.models.base import Model

# All sizes are in pixels.
_PAGE = 1070  # The minimum width of a drawing.
_GUTTER = 96  # The space for the names of clients.
_TOP = 14  # The space above the tracks.
_ROW = 56  # The height of a row of bars.
_BAR = 46  # The height of a bar.
_DOT = 33  # From the top of a bar to its dot.
_TRACK_GAP = 14
_STEP = 22.0  # The width of an event.
_CHARACTER = 7.4  # The width of a character.
_PADDING = 22.0  # The padding of a label.
_LONGEST_LABEL = 48
# How many operations to show around one that contradicts the log.
_SHOWN_COUNT = 8

# A time, and whether it is the time of a response.
_Event = tuple[float, bool]

History = tuple[Model[Any], Sequence[Operation]]
"""A model and the operations on all its keys."""


def history_page(verdict: NotLinearizable) -> str:
    """Return the HTML page for a history that is not linearizable."""
    return _page(f"Not linearizable: {verdict.key}", _contradiction_section(verdict))


def run_page(
    title: str,
    histories: Iterable[History],
    unordered: Sequence[Operation] = (),
    *,
    inconsistency: str = "",
    culprit: tuple[str, int] | None = None,
    violation: str = "",
) -> str:
    """Return the HTML page with all histories of a run. Those that are not linearizable come first.

    `unordered` holds the operations without a model. `inconsistency` describes a contradiction with the log in a run
    where each key is linearizable; `culprit` is the client and invocation of the wrong response. `violation` is another
    invariant that the run violated.
    """
    broken = []
    others = []
    for model, operations in histories:
        effective = [operation for operation in operations if operation.outcome is not RecordedOutcome.NOT_DONE]
        for key in sorted({operation.key for operation in effective}):
            part = [operation for operation in effective if operation.key == key]
            verdict = check(part, model)
            if isinstance(verdict, NotLinearizable):
                broken.append(_contradiction_section(verdict))
            else:
                others.append(_key_section(model.name, key, part, verdict, culprit))
    for key, of_key in groupby(sorted(unordered, key=attrgetter("key")), key=attrgetter("key")):
        # Without a model no order is known, so these are drawn as if the search had not finished.
        others.append(_key_section(key, key, list(of_key), Inconclusive(keys=(key,), step_budget=0), culprit))
    # The section with the culprit comes first.
    others.sort(key=itemgetter(0), reverse=True)
    rest = "".join(section for _, section in others) or "<p>There is nothing to draw.</p>"
    introduction = _introduction(bool(broken), inconsistency, violation)
    return _page(title, f'<p class="run">{escape(title)}</p>{"".join(broken)}{introduction}{rest}')


def _introduction(is_broken: bool, inconsistency: str, violation: str) -> str:
    """Return the introduction to the linearizable histories."""
    if is_broken:
        return '<h1 class="others">The other histories</h1>'
    if inconsistency:
        return (
            f'<p class="verdict">Not linearizable</p><h1>{escape(inconsistency)}</h1>'
            '<p class="lead">Each key has an order by itself, as '
            "drawn. But the log orders all keys together, and contradicts the red answer, "
            "which is shown with what ended before it.</p>"
        )
    if violation:
        return (
            f'<p class="verdict">Violated</p><h1>{escape(violation)}</h1>'
            '<p class="lead">The clients had received these responses by then.</p>'
        )
    return f'<p class="verdict fine">Linearizable</p><h1>What the clients were told fits one order</h1>{_ORDER}'


def _page(title: str, body: str) -> str:
    return f"""<!doctype html>
<html lang="en"><head><meta charset="utf-8"><meta name="viewport" content="width=device-width, initial-scale=1">
<title>{escape(title)}</title><style>{_STYLE}</style></head><body><main>
{body}
<footer>Time runs to the right with one step for each event, so lengths have no meaning. A contradiction is shown \
with only the operations
that it needs. An operation that ended after the red one is drawn as unknown.</footer>
</main></body></html>
"""


def _shortly_before(culprit: Operation, operations: Sequence[Operation]) -> list[Operation]:
    """Return the culprit and the last operations that ended before it."""
    ended = [
        one
        for one in operations
        if one.responded is not None and culprit.responded is not None and one.responded <= culprit.responded
    ]
    return sorted(ended, key=lambda one: one.responded or 0)[-_SHOWN_COUNT:]


def _key_section(
    model: str,
    key: str,
    operations: list[Operation],
    verdict: Linearizable | Inconclusive,
    culprit: tuple[str, int] | None,
) -> tuple[bool, str]:
    """Return whether the culprit is on this key, and the HTML section that draws the key's operations.

    If the culprit is on this key, the section shows only the culprit and the operations that ended shortly before it.
    """
    found = next((operation for operation in operations if (operation.client, operation.invoked) == culprit), None)
    shown = operations if found is None else _shortly_before(found, operations)
    order = [one for one in verdict.orders[key] if one in shown] if isinstance(verdict, Linearizable) else []
    count = f"{len(shown)} operation{'s' if len(shown) != 1 else ''}"
    return (
        found is not None,
        f"""<h2>{escape(model)}{f" <code>{escape(key)}</code>" if key != model else ""}, {count}</h2>
<figure><div class="scroll">{_Drawing(shown, order, found).svg()}</div></figure>""",
    )


def _contradiction_section(verdict: NotLinearizable) -> str:
    """Return the section that shows why a key is not linearizable."""
    count = f"{len(verdict.region)} of {verdict.operation_count}"
    order = [step.operation for step in verdict.longest_order]
    return f"""<p class="verdict">Not linearizable</p>
<h1><code>{escape(verdict.culprit.text())}</code> fits nowhere</h1>
<p class="lead">{_explanation(verdict)}</p>
<dl><div><dt>model</dt><dd>{escape(verdict.model)}</dd></div><div><dt>key</dt><dd><code>{escape(verdict.key)}</code>\
</dd></div>
<div><dt>client</dt><dd><code>{escape(verdict.culprit.client)}</code></dd></div>
<div><dt>shown</dt><dd>{count} operations</dd></div></dl>
<figure><div class="scroll">{_Drawing(verdict.region, order, verdict.culprit).svg()}</div>{_LEGEND}</figure>
<h2>The longest order that the model allows</h2>
{_table(verdict)}"""


def _explanation(verdict: NotLinearizable) -> str:
    """Return the HTML sentences that say why the culprit fits nowhere."""
    culprit = verdict.culprit
    state = f"<code>{escape(verdict.final_state)}</code>"
    if any(_is_same(step.operation, culprit) for step in verdict.longest_order):
        return (
            "Other clients saw its effect, but no order gives it this answer. "
            f"After the order below the state is {state}."
        )
    if not verdict.longest_order:
        return f"The initial state is {state}. No operation changes it in time to explain the answer."
    return (
        f"After the longest order that the model allows, the state is {state}. "
        "No other order of these operations allows the answer."
    )


def _table(verdict: NotLinearizable) -> str:
    """Return the HTML table of the longest order: the first state, each operation with its state, and the culprit."""
    rows = [
        f'<tr class="first"><td></td><td></td><td>at first</td><td><code>{escape(verdict.initial)}</code></td></tr>'
    ]
    for number, step in enumerate(verdict.longest_order, start=1):
        operation = step.operation
        rows.append(
            f'<tr><td><span class="badge">{number}</span></td><td><code>{escape(operation.client)}</code></td>'
            f"<td><code>{escape(operation.text())}</code></td><td><code>{escape(step.state)}</code></td></tr>"
        )
    rows.append(
        f'<tr class="culprit"><td><span class="badge">✕</span></td><td><code>{escape(verdict.culprit.client)}</code>'
        "</td>"
        f"<td><code>{escape(verdict.culprit.text())}</code></td><td>fits nowhere</td></tr>"
    )
    head = "<tr><th></th><th>client</th><th>operation</th><th>state after it</th></tr>"
    return f'<div class="scroll"><table><thead>{head}</thead><tbody>{"".join(rows)}</tbody></table></div>'


_ORDER = """<p class="lead">The dots show when the operations on a key may have taken effect, in the order of their \
numbers.
An unknown operation without a dot took no effect.</p>"""

_LEGEND = """<figcaption><span><i class="done"></i>done</span><span><i class="unknown">\
</i>unknown: takes effect later, or never</span>
<span><i class="culprit"></i>fits nowhere</span><span>\
<b class="badge">1</b>takes effect here in the longest order</span></figcaption>"""


@dataclass(frozen=True)
class _Bar:
    """An operation, and the position of its bar."""

    operation: Operation
    left: float
    right: float
    top: float
    is_culprit: bool

    def box(self) -> str:
        """Return the bar's rectangle as SVG, with a tooltip."""
        outcome = "done" if self.operation.outcome is RecordedOutcome.DONE else "unknown"
        kind = "culprit" if self.is_culprit else outcome
        title = f"{self.operation.client}: {self.operation.text()}\n{_times(self.operation)}"
        return (
            f'<rect class="bar {kind}" x="{self.left:.1f}" y="{self.top:.1f}" width="{self.right - self.left:.1f}" '
            f'height="{_BAR}" rx="8">'
            f"<title>{escape(title)}</title></rect>"
        )

    def label(self) -> str:
        kind = "culprit" if self.is_culprit else self.operation.outcome.value
        text = escape(_label(self.operation))
        return f'<text class="label {kind}" x="{self.left + 10:.1f}" y="{self.top + 18:.1f}">{text}</text>'

    def cross(self) -> str:
        """Return the cross on the culprit's bar as SVG."""
        x = (self.left + self.right) / 2
        y = self.top + _DOT
        return f'<path class="cross" d="M{x - 5:.1f} {y - 5:.1f}l10 10m0 -10l-10 10"/>'


class _Drawing:
    """Draws the tracks, the bars, and a line through them in linearization order. The culprit is red."""

    def __init__(self, operations: Sequence[Operation], order: Sequence[Operation], culprit: Operation | None) -> None:
        self._ordered = order
        self._culprit = culprit
        self._columns = _columns(operations)
        self._right_edge = max(self._columns.values())
        self._track_tops: dict[str, float] = {}
        self._bars: list[_Bar] = []
        self._height = float(_TOP)
        for client, own in groupby(sorted(operations, key=_by_client), key=lambda operation: operation.client):
            self._track_tops[client] = self._height
            self._height += _ROW * self._lay_out(list(own), self._height) + _TRACK_GAP

    def svg(self) -> str:
        """Return the whole drawing as an SVG element."""
        width = self._right_edge + 16
        height = self._height
        parts = [self._track(client) for client in self._track_tops] + [bar.box() for bar in self._bars] + self._order()
        return (
            f'<svg viewBox="0 0 {width:.0f} {height:.0f}" width="{width:.0f}" height="{height:.0f}" role="img"'
            f' aria-label="the operations over time">{_FADE}{"".join(parts)}</svg>'
        )

    def _lay_out(self, operations: Sequence[Operation], top: float) -> int:
        """Place the bars of one client, by invocation, in as few rows as possible without overlaps.

        Return the number of rows.
        """
        row_ends: list[float] = []
        for operation in operations:
            left = self._columns[_begin(operation)]
            right = self._columns[_end(operation)]
            row = next((row for row, end in enumerate(row_ends) if end <= left), len(row_ends))
            # The slice sets the row's end, or appends a new row.
            row_ends[row : row + 1] = [right]
            is_culprit = self._culprit is not None and _is_same(operation, self._culprit)
            self._bars.append(_Bar(operation, left, right, top + row * _ROW, is_culprit))
        return len(row_ends)

    def _track(self, client: str) -> str:
        """Return a client's name as SVG, with a separator line above every track but the first."""
        top = self._track_tops[client]
        line = top - _TRACK_GAP / 2 - 1
        rule = "" if line < _TOP else f'<path class="rule" d="M0 {line:.1f}H{self._right_edge + 16:.1f}"/>'
        return (
            f'{rule}<text class="client" x="4" '
            f'y="{top + 28:.1f}">{escape(shorten(client, 12))}<title>{escape(client)}</title></text>'
        )

    def _order(self) -> list[str]:
        """Return the SVG of the bar labels, the line and dots that mark the order, and the cross on the culprit."""
        bars = [next(bar for bar in self._bars if _is_same(bar.operation, operation)) for operation in self._ordered]
        points = [(x, bar.top + _DOT) for x, bar in zip(_instants(bars), bars, strict=True)]
        line = " ".join(f"{x:.1f},{y:.1f}" for x, y in points)
        dots = [
            f'<g class="dot"><circle cx="{x:.1f}" cy="{y:.1f}" r="9"/>'
            f'<text x="{x:.1f}" y="{y + 3.6:.1f}">{number}</text></g>'
            for number, (x, y) in enumerate(points, start=1)
        ]
        # A culprit that is in the order has a dot instead of the cross.
        crosses = [bar.cross() for bar in self._bars if bar.is_culprit and bar not in bars]
        return [f'<polyline class="order" points="{line}"/>', *(bar.label() for bar in self._bars), *dots, *crosses]


_FADE = (
    '<defs><linearGradient id="fade"><stop offset="0" class="near"/><stop offset=".55" class="near"/>'
    '<stop offset="1" class="far"/></linearGradient></defs>'
)


def _columns(operations: Sequence[Operation]) -> dict[_Event, float]:
    """Return the position of each event, with enough space for every label.

    At equal times responses come after invocations.
    """
    ending: dict[_Event, list[Operation]] = {}
    for operation in operations:
        ending.setdefault(_end(operation), []).append(operation)
    columns: dict[_Event, float] = {}
    x = 0.0
    for event in sorted({_begin(operation) for operation in operations} | ending.keys()):
        label_ends = [columns[_begin(operation)] + _width(operation) for operation in ending.get(event, ())]
        # A response moves to the right until the labels of the bars that end there fit.
        x = max([x, *label_ends])
        columns[event] = x
        x += _STEP
    # A drawing that is narrower than the page is stretched to fill it.
    stretch = max(1.0, (_PAGE - _GUTTER) / max(columns.values()))
    return {event: _GUTTER + stretch * x for event, x in columns.items()}


def _begin(operation: Operation) -> _Event:
    return operation.invoked, False


def _end(operation: Operation) -> _Event:
    return (inf if operation.responded is None else operation.responded), True


def _instants(bars: Sequence[_Bar]) -> list[float]:
    """Return a linearization point within each bar, in increasing order and as evenly spaced as possible."""
    # An instant comes after the start of all earlier bars, and before the end of all later ones.
    earliest = [max(bar.left for bar in bars[: index + 1]) for index in range(len(bars))]
    latest = [min(bar.right for bar in bars[index:]) for index in range(len(bars))]
    instants: list[float] = []
    # Bars with the same bounds share the space between these bounds evenly.
    for (left, right), group in groupby(zip(earliest, latest, strict=True)):
        count = len(list(group))
        instants += [left + (right - left) * (place + 1) / (count + 1) for place in range(count)]
    return sorted(instants)


def _width(operation: Operation) -> float:
    return len(_label(operation)) * _CHARACTER + _PADDING


def _label(operation: Operation) -> str:
    return shorten(operation.text(), _LONGEST_LABEL)


def shorten(text: str, length: int) -> str:
    """Return the string, truncated to this length."""
    return text if len(text) <= length else text[: length - 1] + "…"


def _times(operation: Operation) -> str:
    return f"from {operation.invoked} " + ("on" if operation.responded is None else f"to {operation.responded}")


def _by_client(operation: Operation) -> tuple[list[tuple[int, str]], int]:
    """Return a sort key: clients by name, with c2 before c10, then operations by invocation."""
    parts = re.split(r"(\d+)", operation.client)
    return [(int(part), "") if part.isdecimal() else (-1, part) for part in parts], operation.invoked


def _is_same(one: Operation, other: Operation) -> bool:
    """Return whether these are the same operation, even if shrinking has removed the response from one of them."""
    return (one.client, one.invoked, one.input) == (other.client, other.invoked, other.input)


# For light and dark displays.
_STYLE = """
:root{--paper:#f7f7f9;--card:#fff;--ink:#1c2230;--soft:#677084;--rule:#e4e7ee;--blue:#dbe7fd;--blue-line:#7ea2ea;\
--blue-ink:#1f3f86;
--grey:#e6e8ee;--grey-line:#a9b0c0;--red:#fde0e0;--red-line:#d93a3a;--red-ink:#a31616;--accent:#2456d6;--on-accent:#fff}
@media (prefers-color-scheme:dark){:root{--paper:#12141b;--card:#1a1e28;--ink:#e6e9f1;--soft:#97a0b5;--rule:#2b3140;\
--blue:#22345c;
--blue-line:#5c82d4;--blue-ink:#c9dafc;--grey:#2c313e;--grey-line:#6c758a;--red:#501d23;--red-line:#f0575c;\
--red-ink:#ffb9b9;
--accent:#86a9ff;--on-accent:#12141b}}
*{box-sizing:border-box}
body{margin:0;background:var(--paper);color:var(--ink);\
font:15px/1.55 system-ui,-apple-system,"Segoe UI",Roboto,sans-serif}
main{max-width:1180px;margin:0 auto;padding:44px 28px 60px}
code,svg text{font-family:ui-monospace,SFMono-Regular,Menlo,Consolas,"DejaVu Sans Mono",monospace}
code{font-size:.92em}
.verdict{margin:0;color:var(--red-line);font-weight:650;letter-spacing:.06em;text-transform:uppercase;font-size:12px}
.verdict.fine{color:var(--accent)}.run{margin:0 0 26px;color:var(--soft);overflow-wrap:anywhere}
h1{margin:4px 0 8px;font-size:27px;line-height:1.25;font-weight:650;overflow-wrap:anywhere}
h1.others{margin-top:52px}
h1 code{font-size:.88em;color:var(--red-ink)}
h2{margin:36px 0 10px;font-size:17px;font-weight:650}
.lead{margin:0;max-width:110ch;color:var(--soft)}.lead code{color:var(--ink)}
dl{display:flex;flex-wrap:wrap;gap:8px 30px;margin:20px 0}dl div{display:flex;gap:8px}dt{color:var(--soft)}\
dd{margin:0;font-weight:550}
figure,table{background:var(--card);border:1px solid var(--rule);border-radius:12px}
figure{margin:22px 0 0;padding:18px 18px 14px}
.scroll{overflow-x:auto}svg{display:block}
figcaption{display:flex;flex-wrap:wrap;gap:6px 24px;margin-top:12px;padding-top:12px;border-top:1px solid var(--rule);
color:var(--soft);font-size:13px}
figcaption span{display:inline-flex;align-items:center;gap:8px}
figcaption i{width:26px;height:13px;border-radius:4px;border:1.5px solid}
i.done{background:var(--blue);border-color:var(--blue-line)}i.culprit{background:var(--red);\
border-color:var(--red-line)}
i.unknown{background:linear-gradient(90deg,var(--grey),transparent);border-color:var(--grey-line);border-style:dashed;\
border-right:0}
.badge{display:inline-grid;place-items:center;min-width:20px;height:20px;padding:0 5px;border-radius:10px;\
background:var(--accent);
color:var(--on-accent);font:650 11px/1 system-ui,sans-serif}
.culprit .badge{background:var(--red-line)}
table{width:100%;border-collapse:separate;border-spacing:0;overflow:hidden}
th{font-weight:550;font-size:13px;color:var(--soft);text-align:left}
td,th{padding:8px 16px;border-top:1px solid var(--rule);vertical-align:top}thead th{border-top:0}
td:first-child,th:first-child{width:52px}
.first td{color:var(--soft)}tr.culprit td{background:var(--red);color:var(--red-ink)}
footer{margin-top:26px;max-width:110ch;color:var(--soft);font-size:13px}
.client{fill:var(--ink);font-size:13px;font-weight:600}.rule{stroke:var(--rule);fill:none}
.bar{fill:var(--blue);stroke:var(--blue-line);stroke-width:1.5}.label{pointer-events:none;font-size:12.3px;\
fill:var(--blue-ink)}
.label{paint-order:stroke;stroke:var(--blue);stroke-width:4px;stroke-linejoin:round}
.label.unknown{stroke:var(--grey)}.label.culprit{stroke:var(--red)}
.bar.unknown{fill:url(#fade);stroke:var(--grey-line);stroke-dasharray:5 4}.label.unknown{fill:var(--ink)}
.near{stop-color:var(--grey)}.far{stop-color:var(--grey);stop-opacity:0}
.bar.culprit{fill:var(--red);stroke:var(--red-line);stroke-width:2.2}.label.culprit{fill:var(--red-ink);font-weight:650}
.cross{stroke:var(--red-line);stroke-width:3;stroke-linecap:round}
.order{fill:none;stroke:var(--accent);stroke-width:1.6;stroke-dasharray:2 4;stroke-linecap:round;opacity:.75}
.dot circle{fill:var(--accent);stroke:var(--card);stroke-width:2}
.dot text{fill:var(--on-accent);font:650 10.5px system-ui,sans-serif;text-anchor:middle}
"""
