"""New members: which membership a join decides on, even if others join at the same time."""

from typing import Any, cast

import msgspec
import pytest

from redpaxos.admin.members.changes import join
from redpaxos.client import Client
from redpaxos.decisions import Decision
from redpaxos.errors import NotDoneError, RejectedError, UndecidedError
from redpaxos.protocol.groups import members_group
from redpaxos.protocol.members import Membership, encode_members, first_members
from redpaxos.protocol.values import Command

FOUNDERS = first_members(("n1", "n2", "n3"))


class Cluster:
    """A client's view of a cluster: these nodes are up, and these memberships were decided."""

    def __init__(self, members: Membership, up: str, *decided: bytes) -> None:
        self.members = members
        self.up = dict.fromkeys(up.split(), True)
        self.decided = {members_group(number): text for number, text in enumerate(decided, 1)}

    def status(self, timeout: float) -> list[dict[str, Any]]:
        reported = msgspec.to_builtins(self.members)
        return [
            {"node": name, "kind": "acceptor", "admitted": votes, "membership": reported}
            for name, votes in self.up.items()
        ]

    def decide(self, group: str, request_id: str, command: Command | None, timeout: float) -> Decision:
        if command is not None:
            self.decided.setdefault(group, command.value)
        if group not in self.decided:
            raise UndecidedError("nothing was proposed")
        return Decision(None, (1, "n1"), 0, 1, request_id, False, self.decided[group])


@pytest.fixture(autouse=True)
def _decisions(monkeypatch):
    monkeypatch.setattr("redpaxos.admin.members.changes.decide_group", Cluster.decide)


def joined(cluster: Cluster, name: str, lost: str = "") -> Membership:
    return join(cast(Client, cluster), name, f"store-of-{name}", lost=lost)


def test_a_new_member_gets_the_next_free_number() -> None:
    other = FOUNDERS.joined("n5", "store-of-n5", 1)
    cluster = Cluster(FOUNDERS, "n1 n2 n3", encode_members(other), b'"by hand"')
    assert joined(cluster, "n4") == other.joined("n4", "store-of-n4", 3)
    assert joined(cluster, "n4").number == 3, "asked again"


def test_a_decided_replacement_stays_valid_though_the_old_member_is_back() -> None:
    cluster = Cluster(FOUNDERS, "n1 n2 n3", encode_members(FOUNDERS.joined("n4", "store-of-n4", 1, lost="n3")))
    assert joined(cluster, "n4", "n3").members == ("n1", "n2", "n4")


def test_members_invented_by_a_client_are_ignored() -> None:
    ghosts = Membership(1, ("g1", "g2", "g3"), (("g3", "store"),), FOUNDERS.members)
    others = Membership(2, ("g1", "g2", "n1"), (("g2", "store"),), ("n2", "n3"))
    cluster = Cluster(FOUNDERS, "n1 n2", encode_members(ghosts), encode_members(others))
    assert joined(cluster, "n4", "n3") == FOUNDERS.joined("n4", "store-of-n4", 3, lost="n3")


def test_a_running_member_is_not_replaced() -> None:
    with pytest.raises(RejectedError, match="n3 is running"):
        joined(Cluster(FOUNDERS, "n1 n2 n3"), "n4", "n3")


def test_a_new_member_is_refused_while_too_many_others_are_joining() -> None:
    cluster = Cluster(FOUNDERS, "n1 n2")
    joined(cluster, "n4", "n3")
    four = joined(cluster, "n5")
    with pytest.raises(NotDoneError, match="one of n4, n5 must run and vote first"):
        joined(cluster, "n6")
    cluster.up["n4"] = True
    assert joined(cluster, "n6").members == (*four.members, "n6")


def test_without_a_response_a_join_is_not_done() -> None:
    with pytest.raises(NotDoneError, match="no node responds"):
        joined(Cluster(FOUNDERS, ""), "n4")


def test_a_join_without_a_quorum_says_that_a_new_cluster_may_be_needed() -> None:
    with pytest.raises(
        NotDoneError,
        match=r"1 of the members n1,n2,n3 vote, but 2 are needed: start the others; "
        r"if .* restore a backup into a new cluster",
    ):
        joined(Cluster(FOUNDERS, "n3"), "n4", "n1")
