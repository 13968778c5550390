"""Check that the log erases only what was requested, and that no node sends a value which it must hide.

A node must hide a value from the event loop iteration after it has executed the erasure, or has received a heartbeat
from a leader that had executed it. Until its first heartbeat, a starting node must hide all values whose erasure was
acknowledged before its start, for two seconds. The general checkers ensure that nothing else is ever hidden.
"""

from functools import cache

import msgspec
from msgspec.structs import replace

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.headers import bare, has_headers, join
from redpaxos.protocol.messages.backups import BackupPage
from redpaxos.protocol.messages.codec import Envelope
from redpaxos.protocol.messages.log import SelectedPage, SlotsPage
from redpaxos.protocol.messages.wire import Heartbeat
from redpaxos.protocol.slots.batch import commands_in, decode_batch
from redpaxos.protocol.slots.packed_pages import unpacked
from redpaxos.protocol.values import ERASED
from redpaxos.simulation.world.cluster import PRODUCTION

HIDING = "erased values are hidden"
SURVIVAL = "other values survive"
WITH_ERASED = "with-erased"
"""The prefix of the reply names of JSON reads that accept erased entries."""

_START_MILLISECONDS = 1990


@cache
def _observed(kind):
    """Return a subclass of an actor that records which erasures it can know of, without consulting their set."""

    class Observed(kind):
        # The slots below these were executed here or by a leader: as of now, and as of the last iteration.
        heard_end = 0
        known_end = 0
        has_heartbeat = False

        def start(self):
            self.started_milliseconds = self._wiring.clock()
            super().start()

        @property
        def is_starting(self):
            return not self.has_heartbeat and self._wiring.clock() < self.started_milliseconds + _START_MILLISECONDS

        def _dispatch(self, group, source, message):
            if type(message) is Heartbeat:
                self.has_heartbeat |= not message.is_recovering
                self.heard_end = max(self.heard_end, message.chosen_through)
            super()._dispatch(group, source, message)

        def _end_cycle(self):
            super()._end_cycle()
            self.known_end = max(self.heard_end, self.log_replica.next_slot)

    return Observed


ACTORS = {name: kind if name == "acceptor" else _observed(kind) for name, kind in PRODUCTION.items()}


class HidingChecker:
    """Inspects every payload that a node publishes. The nodes must run `ACTORS`."""

    def __init__(self, invariants, nodes, fired):
        self._invariants = invariants
        self._log = invariants.group(LOG)
        self._nodes = nodes
        self._fired = fired
        self.requested = set()
        # For each erased revision that a client was told of, the incarnations of the nodes at that time.
        self._acknowledged = {}
        self._checked_count = 0

    def acknowledge(self, revisions):
        """Record that an erasure has succeeded. A trimmed entry needs none."""
        incarnations = {name: node.incarnation for name, node in self._nodes.items()}
        for revision in revisions:
            self._acknowledged.setdefault(revision, incarnations)
            if revision not in self._log.erased and revision >= self._log.first_revision:
                self._invariants.fail(HIDING, f"the erasure of revision {revision} is acknowledged, but not chosen")

    def inspect(self, sender, channel, payload, seen):
        """Check a payload, and the erasures that were chosen since the last one."""
        if self._checked_count < len(self._log.erased):
            self._check_erasures()
        node = self._nodes.get(sender)
        if node is None:
            return
        if isinstance(seen, Envelope):
            for group_message in seen.messages:
                if group_message.group == LOG:
                    self._check_message(node, group_message.message)
        elif payload.startswith(b"{"):
            self._check_json(node, channel, msgspec.json.decode(payload))

    def _check_erasures(self):
        self._checked_count = len(self._log.erased)
        for revision, slot in self._log.erased.items():
            if revision not in self.requested:
                self._invariants.fail(SURVIVAL, f"slot {slot} erases revision {revision}, which nobody requested")
            if revision >= self._log.executions[slot].first_revision:
                self._invariants.fail(SURVIVAL, f"slot {slot} erases revision {revision}, which does not exist yet")

    def _check_message(self, node, message):
        path = type(message).__name__
        if isinstance(message, SelectedPage):
            # A reader can also unpack the values that it has not selected.
            message = unpacked(replace(message, slots=tuple(replace(slot, omitted=()) for slot in message.slots)))
        values = [(entry.revision, entry.value) for entry in getattr(message, "entries", ())]
        if isinstance(message, Heartbeat) and (actor := replica_actor(node)):
            actor.has_heartbeat |= not message.is_recovering
        for slot in message.slots if isinstance(message, SlotsPage) else ():
            texts = [value for command in commands_in(decode_batch(slot.value)) for value in command.values]
            # Refused copies have no revision, and are shown until a wipe.
            values += [pair for pair in zip(slot.revisions, texts, strict=True) if pair[0]]
        for revision, value in values:
            self._check_hidden(node, path, revision, value)
            # The general checkers do not read these two kinds of page.
            if isinstance(message, SlotsPage | BackupPage) and revision >= self._log.first_revision:
                is_masked = value == ERASED and revision in self._log.erased
                stored = self._log.entries[revision - 1].value
                if not is_masked and value != (bare(stored) if isinstance(message, SlotsPage) else stored):
                    self._invariants.fail(SURVIVAL, f"{node.name} sends {value} for revision {revision} in a {path}")

    def _check_json(self, node, channel, text):
        for entry in text.get("entries", [text] if text.get("group") == LOG and "slot" in text else []):
            if "value" not in entry and WITH_ERASED not in channel:
                self._invariants.fail(HIDING, f"{node.name} sends {entry} to a reader that expects a value")
            headers = msgspec.json.encode(entry["headers"]) if "headers" in entry else b""
            value = join(headers, msgspec.json.encode(entry.get("value")))
            self._check_hidden(node, "JSON text", entry["revision"], value)

    def _check_hidden(self, node, path, revision, value):
        if has_headers([value]):
            self._fired[f"headers in {path}"] += 1
        slot = self._log.erased.get(revision)
        actor = replica_actor(node)
        if slot is None or actor is None:
            return
        if not has_headers([value]) and value != bare(self._log.entries[revision - 1].value):
            self._fired[f"hidden in {path}"] += 1
            return
        leak = f"{node.name} sends the value of revision {revision} in a {path}, which slot {slot} has erased"
        incarnations = self._acknowledged.get(revision)
        if slot < actor.known_end:
            self._invariants.fail(HIDING, f"{leak}; it knows of the slots below {actor.known_end}")
        elif actor.is_starting and incarnations and incarnations[node.name] < node.incarnation:
            self._invariants.fail(HIDING, f"{leak}; it has not waited for a heartbeat")


def replica_actor(node):
    """Return the running actor that has the replica of this node, or None."""
    return next((each.loop for each in node.runner.loops if each.loop.log_replica is not None), None)
