"""The state machines that every node has."""

from collections.abc import Callable

from redpaxos.machines.kv.store import KeyValue
from redpaxos.paxos.machines.port import Machine
from redpaxos.protocol.messages.keys import KEY_VALUE

Machines = tuple[tuple[str, Callable[[], object]], ...]
"""The name and the factory of each state machine of the log. Every node has the same ones."""

STANDARD_MACHINES: tuple[tuple[str, Callable[[], Machine]], ...] = ((KEY_VALUE, KeyValue),)
