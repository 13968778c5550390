"""An independent model of the ids that delayed values keep in use. It knows no limit on their size."""

from collections.abc import Iterable

from msgspec.msgpack import decode

from redpaxos.machines.kv.delays import Cancel, Hold, Step
from redpaxos.protocol.releases import DELAYED_ID_RELEASE, FIRST_RELEASE
from redpaxos.protocol.values import Action, Append, Operations


class DelayedIds:
    """The state of each such id: waiting, released or cancelled."""

    def __init__(self) -> None:
        self._release = FIRST_RELEASE
        self._states: dict[str, str] = {}

    def execute(self, actions: Iterable[Action], release: int) -> None:
        """Execute the steps of a slot, after which the log has this release."""
        self._release = release
        for action in actions:
            if isinstance(action, Operations) and not action.session:
                self._execute_step(decode(action.bodies[0], type=Step))

    def _execute_step(self, step: Step) -> None:
        if isinstance(step, Hold):
            self._states.setdefault(step.id, "waiting")
        elif isinstance(step, Cancel):
            self._end_waiting([step.id], "cancelled")
        else:
            self._end_waiting(step.released, "released")
            for command_id in step.forgotten:
                self._states.pop(command_id, None)

    def _end_waiting(self, ids: list[str], state: str) -> None:
        self._states.update({each: state for each in ids if self._states.get(each) == "waiting"})

    def refuses(self, append: Append) -> bool:
        """Return whether a delayed value has the append's id, unless this is that value's own append."""
        if self._release < DELAYED_ID_RELEASE or append.id not in self._states:
            return False
        return not (append.due and self._states[append.id] == "released")
