"""Draws the manual's sequence diagrams. `python -m docs.drawing.ladders` runs each scenario with the real roles.

A scenario decides only what is sent first, which messages are lost or delayed, and which timers expire. The roles do
the rest. tests/project/manual/test_docs.py compares the pages with the scenarios.
"""

import re
from collections.abc import Callable
from pathlib import Path

from docs.drawing.ladder_scene import ACCEPTOR_NAMES, Scene
from redpaxos.paxos.consensus.catch_up import CATCH_UP
from redpaxos.paxos.election.candidate import ELECTION
from redpaxos.paxos.election.leader_timeout import LEADER_TIMEOUT
from redpaxos.paxos.membership.state_transfer import NEXT_STATE
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.effects import EVERYONE, PROPOSERS
from redpaxos.protocol.groups import LOG, decree_group
from redpaxos.protocol.messages import keys as kv
from redpaxos.protocol.messages.leadership import Resigned, TakeOver
from redpaxos.protocol.messages.local import HEARTBEAT
from redpaxos.protocol.messages.reads import Read
from redpaxos.protocol.messages.wire import (
    Accept,
    Accepted,
    Call,
    Decided,
    Echo,
    FindLeader,
    Heartbeat,
    Outcome,
    Prepare,
    Probe,
    ProbeReply,
    Promise,
    Query,
    Submit,
    TransferLeadership,
)
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.values import Command, OpenSession, Operations
from redpaxos.replica.requests.commands import SWEEP

ROOT = Path(__file__).resolve().parents[2]
PAGES = [ROOT / name for name in ("tests/diagrams.md", "docs/internals/protocol.md", "docs/paxos.md")]
_BLOCK = re.compile(r"(<!-- ladder: ([a-z-]+) -->\n```text\n).*?(```\n)", re.DOTALL)

_COLOUR = decree_group("colour")


def _three_acceptors() -> dict[str, str]:
    return dict.fromkeys(ACCEPTOR_NAMES, "acceptor")


def _submit(value: str, command_id: str = "", attempt: int = 1) -> Submit:
    return Submit((Command(command_id or value, value.encode()),), attempt=attempt, incarnation=1)


def one_proposer() -> str:
    """Draw phase 1 and phase 2 without faults."""
    scene = Scene(_COLOUR, client="client", p1="proposer", **_three_acceptors())
    scene.client("client", "p1", _submit('"blue"'))
    return scene.draw()


def first_ballot() -> str:
    """Draw a decree whose first ballot needs no phase 1."""
    scene = Scene(_COLOUR, client="client", p1="first owner", **_three_acceptors(), p2="proposer")
    scene.client("client", "p1", _submit('"blue"'))
    return scene.draw()


def election() -> str:
    """Draw how a node replaces a dead leader."""
    scene = _led_log()
    scene.client("client", "p1", _submit('"x"'))
    scene.rows.clear()
    scene.hidden = ()
    scene.expire("p1", HEARTBEAT)
    scene.crash("p1")
    for name in ACCEPTOR_NAMES:
        scene.expire(name, LEADER_TIMEOUT)
    scene.hidden = (Heartbeat, Echo)
    scene.expire("p2", ELECTION, "hears no leader")
    return _without(scene, "client").draw()


def cut_off() -> str:
    """Draw a node that is the only one to miss the leader's heartbeats, and does not start an election."""
    scene = _led_log()
    scene.rows.clear()
    scene.hidden = ()
    with scene.losing(lambda packet, target: target == "p2" and isinstance(packet.message, Heartbeat)):
        scene.expire("p1", HEARTBEAT)
    scene.expire("p2", ELECTION, "hears no leader")
    return _without(scene, "client").draw()


def catch_up() -> str:
    """Draw a learner that missed a slot and asks another learner."""
    scene = _led_log()
    with scene.losing(lambda packet, target: target == "p2"):
        scene.client("client", "p1", _submit('"x"'))
    scene.hidden = (Echo,)
    scene.expire("p1", HEARTBEAT)
    scene.expire("p2", CATCH_UP, "still behind")
    return _without(scene, "client").draw()


def catch_up_from_votes() -> str:
    """Draw a learner that asks the acceptors for their votes, because no other learner knows the value."""
    scene = _led_log()
    scene.hidden = (Heartbeat, Echo, Outcome)
    with scene.losing(lambda packet, target: isinstance(packet.message, Decided)):
        scene.client("client", "p1", _submit('"x"'))
    scene.expire("p1", HEARTBEAT)
    scene.crash("p1")
    scene.expire("p2", CATCH_UP, "asks p1, gets no answer")
    scene.expire("p2", CATCH_UP, "still behind")
    return _without(scene, "client").draw()


def redirect() -> str:
    """Draw a client that finds the leader."""
    scene = _led_log()
    scene.names = ("client", "p1", "p2")
    scene.hidden = (Accept, Accepted, Decided)
    scene.client("client", PROPOSERS, FindLeader())
    scene.remark("or, if the client asks another node first:")
    scene.client("client", "p2", _submit('"x"', "id-1"))
    scene.client("client", "p1", _submit('"x"', "id-1", attempt=2))
    scene.remark("sent again, because that answer may be lost: the same entry, not a second one")
    scene.client("client", "p1", _submit('"x"', "id-1", attempt=3))
    return scene.draw()


def leadership_transfer() -> str:
    """Draw a leader that transfers leadership, and redirects new commands to the transferee."""
    scene = _led_log()
    scene.hidden = (Echo, ProbeReply, Probe)
    with scene.delaying(lambda packet, target: isinstance(packet.message, TakeOver)):
        scene.client("client", "p1", TransferLeadership("p2", attempt=1, incarnation=1))
        scene.remark("p1 stops proposing")
        scene.client("client", "p1", _submit('"x"', "id-1", attempt=2))
    return scene.draw()


def resignation() -> str:
    """Draw a leader whose disk is full: it resigns, and names the next leader."""
    scene = _led_log()
    scene.hidden = (Heartbeat, Echo, Promise)
    scene.crash("p1", "disk full")
    scene.send("p1", Resigned(Ballot(1, "p1"), "p2"), EVERYONE)
    scene.expire("p2", ELECTION, "is the transferee")
    scene.names = tuple(name for name in scene.names if name != "client")
    return scene.draw()


def not_done() -> str:
    """Draw a command that fails as not done, because it was never proposed."""
    scene = Scene(LOG, client="client", p1="proposer", **_three_acceptors())
    scene.begin("p1")
    for name in ACCEPTOR_NAMES:
        scene.crash(name)
    scene.client("client", "p1", _submit('"x"', "id-1"))
    scene.remark("request_timeout_seconds later")
    for _ in range(4):
        scene.expire("p1", SWEEP)
    return scene.draw()


def query() -> str:
    """Draw a query for a decree, which only a quorum can answer."""
    scene = Scene(_COLOUR, client="client", p1="proposer", **_three_acceptors())
    scene.client("client", "p1", Query("id-1", attempt=1, incarnation=1))
    return scene.draw()


def unknown() -> str:
    """Draw a leader that is deposed with a command in flight, and cannot know its outcome."""
    scene = _led_log()
    scene.hidden = (Heartbeat, Echo, Probe, ProbeReply)
    with scene.losing(lambda packet, target: isinstance(packet.message, Accept) and target != "a1"):
        scene.client("client", "p1", _submit('"x"', "id-1"))
    scene.remark("p1 is cut off for a while; p2, a2 and a3 hear no leader")
    for name in ACCEPTOR_NAMES:
        scene.expire(name, LEADER_TIMEOUT)
    with scene.losing(lambda packet, target: "p1" in (packet.source, target), drawn=False):
        scene.expire("p2", ELECTION)
    scene.remark("p1 is connected again, hears p2's heartbeat and steps down")
    scene.expire("p2", HEARTBEAT)
    scene.client("client", "p2", _submit('"x"', "id-1", attempt=2))
    return scene.draw()


def _led_log() -> Scene:
    """Return a log that p1 leads and p2 follows. The election is not drawn."""
    scene = Scene(LOG, client="client", p1="proposer", **_three_acceptors(), p2="proposer")
    scene.hidden = (Heartbeat, Echo, Probe, ProbeReply, Prepare, Promise)
    scene.begin(*ACCEPTOR_NAMES, "p1", "p2")
    scene.expire("p1", ELECTION)
    scene.rows.clear()
    scene.hidden = (Heartbeat, Echo)
    return scene


def _without(scene: Scene, name: str) -> Scene:
    scene.names = tuple(other for other in scene.names if other != name)
    return scene


def first_start() -> str:
    """Draw the admission of three new stores."""
    scene = Scene(LOG, **dict.fromkeys(ACCEPTOR_NAMES, "new acceptor"))
    with scene.losing(lambda packet, target: target == "a3", drawn=False):
        scene.begin("a1", "a2")
        scene.run()
    scene.remark("a1 and a2 have registered each other, and wait; a3 starts")
    scene.begin("a3")
    scene.run()
    scene.remark("each store is registered by two others, records its admission, and takes part")
    return scene.draw()


def new_member() -> str:
    """Draw an acceptor that replaces a lost one."""
    scene = Scene(LOG, a1="acceptor", a2="acceptor", a4="replacing acceptor", p1="proposer")
    scene.names = ("a1", "a2", "a4")
    with scene.losing(lambda packet, target: target == "a2", drawn=False):
        scene.send("p1", Accept(Ballot(1, "p1"), 0, encode_batch(Ballot(1, "p1"), (Command("", b'"blue"'),)), 0), "a1")
    scene.remark(
        "a1 and a3 have voted for blue, and a3 is lost; a4 replaces it, and the others already count a4 as a member"
    )
    scene.begin("a4")
    scene.run()
    scene.expire("a4", NEXT_STATE)
    scene.remark("a4 knows the vote for blue too; it records its admission, restarts, and takes part")
    return scene.draw()


# ---- the lessons of docs/paxos.md ------------------------------------------------------------------------------------


def both_phases() -> str:
    """Draw the two phases of a decree, without the client."""
    scene = Scene(_COLOUR, p1="proposer", **_three_acceptors())
    scene.client("client", "p1", _submit('"blue"'))
    return scene.draw(is_compact=True)


def value_kept() -> str:
    """Draw a proposer that finds a value which may be chosen, and proposes it again."""
    scene = Scene(_COLOUR, p1="proposer", **_three_acceptors(), p2="proposer")
    scene.hidden = (Submit, Outcome)
    with scene.losing(lambda packet, target: isinstance(packet.message, Accept) and target != "a1"):
        scene.client("client", "p1", _submit('"blue"'))
    scene.crash("p1")
    with scene.losing(lambda packet, target: packet.source == "a3"):
        scene.client("client", "p2", _submit('"red"'))
    return scene.draw(is_compact=True)


def linearizable_read() -> str:
    """Draw a read, for which the leader confirms its leadership."""
    scene = _store("client")
    scene.client("client", "p1", _call(1, 2, kv.Put("sky", b"blue")))
    scene.rows.clear()
    scene.client("client", "p1", Read(1, kv.KEY_VALUE, kv.encode(kv.Get("sky")), linearizable=True))
    return scene.draw(is_compact=True)


def _store(*clients: str) -> Scene:
    """Return a log that p1 leads, in which each client has a session and has used it. Nothing of that is drawn."""
    scene = _led_log()
    for session, client in enumerate(clients, 1):
        scene.client(client, "p1", Call((OpenSession(client, 1, 60_000),), attempt=1, incarnation=1))
        scene.client(client, "p1", _call(session, 1, kv.Delete("nothing")))
    scene.rows.clear()
    scene.names, scene.hidden = (*clients, "p1", *ACCEPTOR_NAMES), (*scene.hidden, Decided)
    return scene


def _call(session: int, number: int, command: kv.KeyValueCommand) -> Call:
    return Call(
        (Operations(session, number, number, kv.KEY_VALUE, (kv.encode(command),)),), attempt=number + 1, incarnation=1
    )


LESSONS: dict[str, Callable[[], str]] = {
    "both-phases": both_phases,
    "value-kept": value_kept,
}

SCENES: dict[str, Callable[[], str]] = {
    "one-proposer": one_proposer,
    "first-ballot": first_ballot,
    "election": election,
    "cut-off": cut_off,
    "catch-up": catch_up,
    "catch-up-from-votes": catch_up_from_votes,
    "redirect": redirect,
    "leadership-transfer": leadership_transfer,
    "resignation": resignation,
    "not-done": not_done,
    "query": query,
    "linearizable-read": linearizable_read,
    "unknown": unknown,
    "first-start": first_start,
    "new-member": new_member,
}


def redrawn(page: str) -> str:
    """Return the page with all its sequence diagrams redrawn."""
    return _BLOCK.sub(lambda block: f"{block[1]}{(SCENES | LESSONS)[block[2]]()}{block[3]}", page)


def main() -> None:
    """Redraw all sequence diagrams."""
    for page in PAGES:
        page.write_text(redrawn(page.read_text(encoding="utf-8")), encoding="utf-8")


if __name__ == "__main__":
    main()
