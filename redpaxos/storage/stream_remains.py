"""Advise an operator whose disks fill with the remains of trimmed streams.

A stream's name and last version outlast retention, because versions that repeat would break fencing. A queue with a
stream for each order therefore grows without bound.
"""

# The manual advises this many names. So many remains take a few megabytes.
_HARMLESS_COUNT = 10_000
_STREAMS_PER_KEPT_ENTRY = 4


def excess_streams(stream_count: int, kept_entry_count: int) -> int:
    """Return about how many streams have no entry left, or 0 unless they far outnumber the kept entries."""
    # Each kept entry may have its own stream. Rounding down spares a queue with a few streams beside its own.
    count = (stream_count - kept_entry_count) // 100 * 100
    return count if count > max(_HARMLESS_COUNT, _STREAMS_PER_KEPT_ENTRY * kept_entry_count) else 0


def stream_advice(count: int) -> str:
    """Return the advice for this many trimmed streams."""
    return (
        f"about {count:,} streams have outlasted retention, and each keeps its name on disk permanently; "
        "if their number keeps growing, reuse a bounded set of names, such as the order's number modulo 10,000 "
        "(docs/maintenance.md#run-an-endless-work-queue)"
    )
