"""Let the next frame of a sender pass by one comparison, if the sender's last frame has passed every check.

The checks of a frame read its header, its number and its mark. So a frame passes them again if it has the same header
as the last one, the next number, and a mark that continues the last one. Any other frame gets all checks.
"""

from collections import Counter
from operator import attrgetter

from msgspec import Struct

from redpaxos.channels.sequence_numbers import Seen
from redpaxos.paxos.messages.codec import Envelope
from redpaxos.paxos.messages.wire import CLIENT_MESSAGES
from redpaxos.paxos.rollback_detection.witness import Witness

# Anyone may publish under any name, so the table is cleared when it has so many channels.
_CHANNEL_COUNT = 1000

_header_of = attrgetter(
    "source", "store", "store_id", "incarnation", "quorum", "addressee", "release", "offer", "cluster_id"
)


class _KnownSender(Struct, gc=False):
    """What the checks have found of the last frame on one channel."""

    header: object
    # The numbers that have come on this channel. The duplicate filter has the same object.
    seen: Seen
    # What this actor knows of the marks of the sender's store. None for a client, which has no store.
    witness: Witness | None


class KnownSenders(dict[str, _KnownSender]):
    """The senders whose last frame has passed every check, by channel."""

    def __init__(self) -> None:
        # How many frames of each node have passed here.
        self.passed_counts: Counter[str] = Counter()

    def add(self, channel: str, envelope: Envelope, seen: Seen, witness: Witness | None) -> None:
        """Note that this frame has passed every check, and that any frame with its header would."""
        if len(self) >= _CHANNEL_COUNT:
            self.clear()
        self[channel] = _KnownSender(_header_of(envelope), seen, witness)

    def lets_pass(self, channel: str, envelope: Envelope) -> bool:
        """Return whether the frame follows one that has passed every check. If so, note its number and its mark."""
        sender = self.get(channel)
        if sender is None or _header_of(envelope) != sender.header:
            return False
        if envelope.sequence != sender.seen.highest + 1:
            return False
        if sender.witness is None:
            # The sender is a client. It may send only some types of messages, which its header does not show.
            for group_message in envelope.messages:
                if type(group_message.message) not in CLIENT_MESSAGES:
                    return False
        elif sender.witness.lets_pass(envelope):
            self.passed_counts[envelope.source] += 1
        else:
            return False
        sender.seen.highest += 1
        return True
