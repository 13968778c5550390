"""The state machines that every node has."""

from collections.abc import Callable

from redpaxos.paxos.machines.kv.messages import KEY_VALUE
from redpaxos.paxos.machines.kv.store import KeyValue
from redpaxos.paxos.machines.port import Machine

Machines = tuple[tuple[str, Callable[[], object]], ...]
"""The name and the factory of each state machine of the log. Every node has the same ones."""

STANDARD_MACHINES: tuple[tuple[str, Callable[[], Machine]], ...] = ((KEY_VALUE, KeyValue),)
