"""Synthetic status responses of actors."""

MEMBERS = ["n1", "n2", "n3"]


def answer(node="n1", kind="acceptor", **more):
    """Return the response of a node's only actor."""
    return {
        "node": node,
        "kind": kind,
        "actors": [kind],
        "members": MEMBERS,
        "membership": {"number": 0, "members": MEMBERS},
    } | more


def answers(node, **more):
    """Return the responses of a node with all roles in a cluster that n1 leads. `more` overrides proposer keys."""
    both = {"actors": ["acceptor", "proposer"]}
    state = {
        "phase": "leading" if node == "n1" else "idle",
        "leader": "n1",
        "round": 1,
        "slots": 10,
        "known_end": 10,
        "has_state": True,
    }
    return [answer(node, **both, admitted=True), answer(node, "proposer", **both | state | more)]
