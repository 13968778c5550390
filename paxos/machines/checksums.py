"""Finds damage to a machine's state in memory, such as a flipped bit.

A machine keeps the sum of the CRC-32s of its encoded entries up to date with each write. Computing that sum again from
memory needs no other node, so it works in an idle cluster too. An entry that is overwritten or removed while damaged
leaves the sum wrong, so the damage is still found: other entries may have been derived from it.
"""

from collections.abc import Iterable, Iterator
from zlib import crc32

from redpaxos.paxos.errors import DamagedStateError

_OVERHEAD_BYTES = 32


def verified_sizes(encoded_entries: Iterable[bytes], checksum: int, name: str) -> Iterator[int]:
    """Yield the approximate size of each entry, and after the last raise DamagedStateError if their sum is another."""
    for encoded in encoded_entries:
        checksum -= crc32(encoded)
        yield len(encoded) + _OVERHEAD_BYTES
    if checksum:
        raise DamagedStateError(f"{name} do not match their checksum")
