"""Detects corruption of a machine's in-memory state, such as a flipped bit.

A machine updates the sum of the CRC-32s of its encoded entries on every write. Recomputing that sum from memory needs
no other node, so it also works in an idle cluster. Overwriting or removing a corrupt entry leaves the sum wrong, so the
corruption is still detected. That matters because other entries may have been derived from the corrupt one.
"""

from collections.abc import Iterable, Iterator
from zlib import crc32

from redpaxos.protocol.errors import DamagedStateError

_OVERHEAD_BYTES = 32


def verified_sizes(encoded_entries: Iterable[bytes], checksum: int, name: str) -> Iterator[int]:
    """Yield the approximate size of each entry, then raise DamagedStateError if the checksum does not match."""
    for encoded in encoded_entries:
        checksum -= crc32(encoded)
        yield len(encoded) + _OVERHEAD_BYTES
    if checksum:
        raise DamagedStateError(f"{name} do not match their checksum")
