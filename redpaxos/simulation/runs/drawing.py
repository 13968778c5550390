"""Draw a run and its violation as a sequence diagram.

A message with several receivers is drawn as one arrow, unless a receiver had other events in between. Heartbeats and
election messages are counted instead of drawn. Repeated rows in the recovery phase are also only counted, because that
phase is long if the cluster makes no progress.

In the trace, `who` is "a -> b" for a delivery, "a -x b" for a lost message, "nemesis" for a fault, or the name of a
node or client for a local event.

`CHATTER` lists the discovery messages, which only locate a node or a leader.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.codec import Envelope
from redpaxos.simulation.checkers.histories import histories, judge
from redpaxos.simulation.checkers.machine_histories import other_history
from redpaxos.simulation.checkers.reference_replica import Machines
from redpaxos.simulation.linearizability.page import run_page, shorten
from redpaxos.simulation.runs.simulation import LINEARIZABILITY, MACHINES, Result
from redpaxos.simulation.world.trace import CHATTER, render
from redpaxos.tracing.ladder import ActorEvent, Arrow, Remark, Row, describe, draw

_LABEL_CHARACTERS = 50
_NOTE_CHARACTERS = 100
_FIRST_START = "starts incarnation 1"


def picture(result: Result, *, row_limit: int = 400) -> str:
    """Return a sequence diagram of all delivered messages, followed by the violation."""
    builder = _DiagramBuilder(_default_group(result))
    for time, who, what in result.trace.notes:
        builder.add(time, who, what)
    left_out = len(builder.rows) - row_limit
    shown = (
        [Remark(f"{left_out} earlier rows are not drawn"), *builder.rows[-row_limit:]] if left_out > 0 else builder.rows
    )
    # The columns: the nodes that occur, in the plan's order, and then all others as they occur.
    named = {name: None for row in shown for name in _actors(row)}
    actors = [node.name for node in result.plan.nodes if node.name in named]
    actors += [name for name in named if name not in actors]
    return f"{draw(actors, [*shown, *builder.remarks()])}\n{result.report()}\n"


def page(result: Result, machines: Machines = MACHINES) -> str:
    """Return an HTML page with the histories of all clients, and with the violation, if there is one."""
    violation = result.violation
    has_wrong_answers = violation is not None and violation.invariant == LINEARIZABILITY
    # The violation has only a text, so check the responses again to find the wrong one, which the page marks.
    inconsistency = judge(result.told, result.log, machines) if has_wrong_answers else None
    about = inconsistency.about if inconsistency is not None else None
    culprit = (about.client, about.invoked) if about is not None else None
    return run_page(
        result.report(),
        histories(result.told, result.log),
        other_history(result.told),
        inconsistency=inconsistency.text if inconsistency is not None else "",
        culprit=culprit,
        violation=str(violation or ""),
    )


class _DiagramBuilder:
    """Collects the rows of a sequence diagram, and counts the omitted ones."""

    def __init__(self, default_group: str) -> None:
        self.rows: list[Row] = []
        self._default_group = default_group
        self._chatter_count = 0
        self._repeated_count = 0
        # The row of each message's arrow, by the id of its envelope and by its label.
        self._arrow_rows: dict[tuple[int, str], int] = {}
        # The rows that were drawn in the recovery phase.
        self._recovery_rows: set[Row] = set()
        self._is_recovering = False

    def add(self, time: float, who: str, what: object) -> None:
        """Add the rows for one line of the trace."""
        # Only delivered messages are drawn.
        if " -x " in who:
            return
        self._is_recovering = self._is_recovering or (who == "nemesis" and str(what).startswith("calm"))
        rows = list(_rows(time, who, what, self._default_group))
        if " -> " in who and not rows:
            self._chatter_count += 1
        for row in rows:
            if self._is_recovering and row in self._recovery_rows:
                self._repeated_count += 1
            # _extend_arrow() merges an arrow into the row of the same message if it can. All else gets a new row.
            elif not (isinstance(row, Arrow) and self._extend_arrow(row, id(what))):
                self.rows.append(row)
            if self._is_recovering:
                self._recovery_rows.add(row)

    def remarks(self) -> Iterator[Remark]:
        """Yield remarks that say how many rows and messages are not drawn."""
        if self._repeated_count:
            yield Remark(f"{self._repeated_count} repeated rows of the fault-free phase are not drawn")
        if self._chatter_count:
            yield Remark(f"{self._chatter_count} discovery messages are not drawn")

    def _extend_arrow(self, arrow: Arrow, envelope: int) -> bool:
        """Add a target to the arrow of this message. Return True on success.

        Return False if the message has no arrow yet, or if the target has had an event since that arrow was drawn.
        """
        (target,) = arrow.targets
        place = self._arrow_rows.setdefault((envelope, arrow.label), len(self.rows))
        # If `place` is past the last row, this is the message's first arrow, and there is none to extend.
        if place == len(self.rows) or any(target in _actors(row) for row in self.rows[place:]):
            return False
        first = self.rows[place]
        assert isinstance(first, Arrow)
        self.rows[place] = replace(first, targets=(*first.targets, target))
        return True


def _default_group(result: Result) -> str:
    """Return the default group, which labels omit: the only group in the diagram, or else the log."""
    envelopes = [what for _, who, what in result.trace.notes if isinstance(what, Envelope) and " -> " in who]
    groups = {
        group_message.group
        for what in envelopes
        for group_message in what.messages
        if type(group_message.message).__name__ not in CHATTER
    }
    return groups.pop() if len(groups) == 1 else LOG


def _rows(time: float, who: str, what: object, default_group: str) -> Iterator[Row]:
    """Yield the rows for one line of the trace: a fault, an event of one node, or each message of a frame."""
    source, arrow, target = who.partition(" -> ")
    if who == "nemesis":
        yield Remark(f"{time:.3f} {render(what)}")
    elif not arrow:
        # Skip a node's first start and its changes of leader, since elections are not drawn.
        if what != _FIRST_START and "follows " not in str(what):
            yield ActorEvent(who, render(what).removeprefix(f"{who} ")[:_NOTE_CHARACTERS])
    elif isinstance(what, Envelope):
        for group_message in what.messages:
            if type(group_message.message).__name__ not in CHATTER:
                of_group = "" if group_message.group == default_group else f" of {group_message.group}"
                label = shorten(describe(group_message.message) + of_group, _LABEL_CHARACTERS)
                yield ActorEvent(source, f"to itself: {label}") if source == target else Arrow(source, (target,), label)
    elif source != target:
        yield Arrow(source, (target,), shorten(render(what), _LABEL_CHARACTERS))


def _actors(row: Row) -> tuple[str, ...]:
    match row:
        case Arrow():
            return (row.source, *row.targets)
        case ActorEvent():
            return (row.actor,)
        case Remark():
            return ()
