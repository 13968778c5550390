"""List the public API. The site has a page for each module here, and tests/project/manual checks its docstrings."""

import inspect
from importlib import import_module
from typing import Any, NamedTuple


class Page(NamedTuple):
    """The reference page of one module. Without `names`, it shows everything that the module exports."""

    module: str
    topic: str
    names: str = ""
    shows_docstring: bool = True
    is_alias: bool = False  # Another page describes the same objects.

    def members(self) -> dict[str, Any]:
        """Return the classes and functions on the page, by name."""
        module = import_module(self.module)
        defined = [
            name
            for name, member in vars(module).items()
            if getattr(member, "__module__", "") == self.module and not name.startswith("_")
        ]
        members = {name: getattr(module, name) for name in self.names.split() or getattr(module, "__all__", defined)}
        return {
            name: member
            for name, member in members.items()
            if inspect.isclass(member) or inspect.isfunction(inspect.unwrap(member))
        }


API_PAGES = (
    Page("redpaxos", "Client", "connect Client Decision Delayed Lookup Proposal Stream StreamInfo Producer serve"),
    Page("redpaxos.kv", "Key-value store"),
    Page("redpaxos.iteration", "Stoppable iterators", "Iteration", shows_docstring=False),
    Page("redpaxos.errors", "Exceptions"),
    Page("redpaxos.consumers", "Named consumers", shows_docstring=False),
    Page("redpaxos.locks", "Locks and leader election"),
    Page("redpaxos.recipes", "Recipes"),
    Page("redpaxos.asyncio", "Async client"),
    Page("redpaxos.asyncio.consumer", "Async named consumers", "Consumer", shows_docstring=False),
    Page("redpaxos.asyncio.recipes", "Async recipes"),
    Page("redpaxos.asyncio.bridge", "Async stoppable iterators", "AsyncItems", shows_docstring=False),
    Page("redpaxos.redis.lock", "Drop-in Lock", "Lock", shows_docstring=False),
    Page("redpaxos.redis.asyncio.lock", "Async drop-in Lock", "Lock", shows_docstring=False),
    Page("redpaxos.redis.client", "Drop-in Redis client", "Redis", shows_docstring=False),
    Page("redpaxos.once", "Run-once jobs"),
    Page("redpaxos.celery", "Celery"),
    Page("redpaxos.dramatiq", "Dramatiq"),
    Page("redpaxos.apscheduler", "APScheduler"),
    Page("redpaxos.opentelemetry", "OpenTelemetry", shows_docstring=False),
    Page("redpaxos.machine", "State machines"),
    Page(
        "redpaxos.paxos.machines.port",
        "Low-level state machines",
        "Machine BatchMachine SessionMachine WatchableMachine WatchRegistry",
    ),
    Page(
        "redpaxos.simulation.pytest_plugin",
        "pytest fixtures",
        "redpaxos_cluster redpaxos_nodes redpaxos_network redpaxos_actor_errors "
        "redpaxos_transport redpaxos_machines redpaxos_settings simulate",
    ),
    Page("redpaxos.testing", "Test clusters", "LocalCluster LocalNetwork make_entry", shows_docstring=False),
    Page("redpaxos.testing.contract", "Tests of a transport", "TransportContract", shows_docstring=False),
    Page("redpaxos.simulation", "Simulation", "Simulate TrialError", shows_docstring=False),
    Page(
        "redpaxos.actors",
        "Actors",
        "memory_network redis_network Network Acceptor Proposer Learner Recording "
        "Message Prepare Promise Accept Accepted Nack Decided",
        shows_docstring=False,
    ),
    Page("redpaxos.textbook", "Textbook Paxos", "memory_network Acceptor Proposer Learner", is_alias=True),
    Page("redpaxos.node", "Embedded nodes", "NodeOptions Node NodeConfig disk_stores", shows_docstring=False),
    Page("redpaxos.transport.custom", "Transport interface", "PubSub", shows_docstring=False),
    Page("redpaxos.transport.open", "Opening a transport", "open_transport", shows_docstring=False),
)
