"""Map the digests of command ids to revisions in memory."""

import struct
from collections.abc import Collection, Mapping

DIGEST_BYTES = 12
ITEM = struct.Struct(f"<{DIGEST_BYTES}sq")
"""A digest and a revision. A bucket is a sequence of items."""

_RAW_ITEM = struct.Struct(f"<{DIGEST_BYTES}s8s")
# A bucket is added whenever the buckets have more items than this on average.
_BUCKET_ITEM_COUNT = 48


def revision_in(bucket: bytes, digest: bytes) -> int | None:
    """Return the revision of the bucket's last item with this digest, or None."""
    # A match across two items is no more likely than a collision.
    offset = bucket.rfind(digest)
    return None if offset < 0 else int(ITEM.unpack_from(bucket, offset)[1])


class IdTable:
    """A hash table that grows by one bucket at a time (Litwin, "Linear hashing", 1980), so it never pauses to rehash.

    An item in a bucket takes 20 bytes. The first `quick_count` items go into a dictionary instead, which is several
    times faster but takes about 120 bytes per item.
    """

    def __init__(self, quick_count: int = 0) -> None:
        self._quick_count = quick_count
        self.quick: dict[bytes, int] = {}
        # The low bits of a hash select a bucket. If that bucket does not exist yet, one bit fewer is used.
        self._mask = 0
        self.buckets = [b""]
        self.count = 0

    def get(self, digest: bytes) -> int | None:
        """Return the digest's revision, or None."""
        revision = self.quick.get(digest)
        if revision is not None or self.count == len(self.quick):
            return revision
        return revision_in(self.buckets[self._bucket_of(digest)], digest)

    def has_any(self, digests: Collection[bytes]) -> bool:
        """Return whether get() would find any of these digests."""
        if not self.quick.keys().isdisjoint(digests):
            return True
        if self.count == len(self.quick):
            return False
        buckets = self.buckets
        count = len(buckets)
        mask = self._mask
        for digest in digests:
            number = hash(digest) & mask
            if buckets[number if number < count else number & (mask >> 1)].rfind(digest) >= 0:
                return True
        return False

    def add(self, revisions: Mapping[bytes, int]) -> None:
        """Add digests that are not in the table yet."""
        self.count += len(revisions)
        if len(self.quick) < self._quick_count:
            self.quick.update(revisions)
            return
        buckets = self.buckets
        count = len(buckets)
        mask = self._mask
        for digest, revision in revisions.items():
            number = hash(digest) & mask
            buckets[number if number < count else number & (mask >> 1)] += ITEM.pack(digest, revision)
        while self.count - len(self.quick) > _BUCKET_ITEM_COUNT * len(buckets):
            self._split()

    def remove(self, digest: bytes, end_revision: int) -> None:
        """Remove a digest if its revision is below `end_revision`."""
        if self.quick.get(digest, end_revision) < end_revision:
            del self.quick[digest]
            self.count -= 1
            return
        number = self._bucket_of(digest)
        bucket = self.buckets[number]
        offset = bucket.rfind(digest)
        if offset >= 0 and ITEM.unpack_from(bucket, offset)[1] < end_revision:
            self.buckets[number] = bucket[:offset] + bucket[offset + ITEM.size :]
            self.count -= 1

    def _bucket_of(self, digest: bytes) -> int:
        number = hash(digest) & self._mask
        return number if number < len(self.buckets) else number & (self._mask >> 1)

    def _split(self) -> None:
        """Add a bucket by splitting an existing one, whose number is the new number without its highest bit."""
        high_bit = 1 << (len(self.buckets).bit_length() - 1)
        number = len(self.buckets) - high_bit
        kept: list[bytes] = []
        moved: list[bytes] = []
        for item in _RAW_ITEM.iter_unpack(self.buckets[number]):
            if hash(item[0]) & high_bit:
                moved += item
            else:
                kept += item
        self.buckets[number] = b"".join(kept)
        self.buckets.append(b"".join(moved))
        self._mask |= high_bit
