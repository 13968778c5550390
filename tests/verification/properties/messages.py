"""Hypothesis strategies for wire messages.

They use the fuzzer's generator, whose choices Hypothesis makes and shrinks.
"""

from functools import partial

from hypothesis import strategies as st
from msgspec.structs import replace

from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.messages.codec import Envelope
from redpaxos.protocol.values import Batch
from tests.verification.fuzz.values import draw


def of_type(annotation):
    """Return a strategy for values of a type that a message's field may have."""
    return st.randoms(use_true_random=False).map(partial(draw, annotation))


NAMES = st.text(max_size=12)
BALLOTS = of_type(Ballot)
ENVELOPES = of_type(Envelope).map(lambda drawn: replace(drawn, cluster="demo", release=1 + drawn.release % 2))
BATCHES = of_type(Batch)
