"""Replies to a store that is repairing a row. A damaged row is never sent."""

from redpaxos.protocol.ballot import ZERO
from redpaxos.protocol.effects import Effects, sending, sending_local
from redpaxos.protocol.messages.local import DamageFound
from redpaxos.protocol.messages.repair import AskCopy, LearnedCopy, LearnedRow, VoteCopy
from redpaxos.protocol.slots.batch import has_damaged_pack
from redpaxos.protocol.store.damage import Damage, DamagedValueError
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.protocol.store.records import Learned


def send_vote(caller: str, request: AskCopy, store_reader: StoreReader) -> Effects:
    """Send this acceptor's vote.

    The vote may be one that this acceptor copied from the others when it joined. That is safe, because the requester
    does not count votes towards a quorum.
    """
    group = request.group
    slot = request.slot
    no_vote = sending(caller, VoteCopy(group, slot, ZERO, b""))
    try:
        votes = store_reader.votes(group, slot, slot, limit_bytes=0)
    except DamagedValueError as error:
        return no_vote + sending_local(DamageFound(error.damage))
    return sending(caller, VoteCopy(group, slot, votes[0].ballot, votes[0].value)) if votes else no_vote


def send_learned(caller: str, request: AskCopy, store_reader: StoreReader) -> Effects:
    """Send this learner's row, or the reason why the learner has no such row."""
    group = request.group
    slot = request.slot
    horizon = store_reader.horizon(group)
    truncated_end = store_reader.truncated(group)
    try:
        page = verified_page(group, slot, store_reader)
    except DamagedValueError as error:
        # If the slot was deleted here, the read reached the next one instead.
        copy = LearnedCopy(group, slot, None, horizon, truncated_end, is_damaged=error.damage.slot == slot)
        return sending(caller, copy) + sending_local(DamageFound(error.damage))
    row = None
    if page and page[0].slot == slot:
        found = page[0]
        row = LearnedRow(found.ballot, found.value, found.first_revision, found.command_count, found.notes)
    return sending(caller, LearnedCopy(group, slot, row, horizon, truncated_end))


def verified_page(group: str, slot: int, store_reader: StoreReader) -> list[Learned]:
    """Return the first learned row from this slot on, if any. Raise DamagedValueError if it or a pack is damaged."""
    page = store_reader.learned(group, slot, limit_bytes=0)
    if page and has_damaged_pack(page[0].value):
        raise DamagedValueError(Damage("learned", group, page[0].slot))
    return page
