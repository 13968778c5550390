"""One call of each kind that a client offers."""

from collections.abc import Callable

from redpaxos.client import Client

ASK: dict[str, Callable[[Client], object]] = {
    "propose": lambda client: client.propose(1),
    "decide": lambda client: client.decide("colour", 1),
    "decision": lambda client: client.decision("colour"),
    "log": lambda client: list(client.log()),
    "follow": lambda client: list(client.log(follow=True)),
    "learned": lambda client: client.learned("colour"),
    "end": lambda client: client.end_revision(),
    "lookup": lambda client: client.lookup("a"),
    "status": lambda client: client.status(),
    "lead": lambda client: client.transfer_lead("n1"),
    "put": lambda client: client.kv.put("k", "v"),
    "get": lambda client: client.kv.get("k"),
    "stale get": lambda client: client.kv.get("k", consistency="stale"),
    "watch": lambda client: list(client.kv.watch("", 1, timeout=5.0)),
    "ask": lambda client: client.machine("sum").ask(b""),
}
