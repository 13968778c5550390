"""A reply to a wipe names the store of its actor."""

import pytest

from redpaxos.protocol.messages.wipes import WipeProgress


@pytest.mark.parametrize(("kind", "store"), [("acceptor", "acceptor"), ("proposer", "log"), ("learner", "log")])
def test_a_proposer_and_a_learner_both_own_the_log(kind, store):
    assert WipeProgress(1, 1, kind, (kind,), "held", 0, ("n1",)).store == store
