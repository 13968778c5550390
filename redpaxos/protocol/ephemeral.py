"""The names of ephemeral nodes: proposers and learners whose files end with their process.

Such a node has a new name at each start, so no other store can ever have its name. The other nodes therefore record
nothing about it on disk, and keep only the latest such names in memory.
"""

import re

SUFFIX_START = ".eph-"
SUFFIX_BYTES = 6
"""A name ends with SUFFIX_START and this many random bytes, in hexadecimal."""
KEPT_COUNT = 256
"""How many ephemeral nodes another node keeps in memory. One that still runs is learned again from its next frame."""
LONGEST_NAME = 64 - len(SUFFIX_START) - 2 * SUFFIX_BYTES
"""How many characters a name may have before its suffix."""

DISK_ADVICE = (
    "an ephemeral node copies the whole log at each start, so give it a larger disk; if your code only consumes "
    "entries, use `redpaxos consumer run CONSUMER --handler MODULE:NAME` instead, which keeps no copy"
)

_REPORTED_COUNT = 8
_NAME = re.compile(rf".+{re.escape(SUFFIX_START)}[0-9a-f]{{{2 * SUFFIX_BYTES}}}")


def is_ephemeral(node: str) -> bool:
    """Return whether this is the name of an ephemeral node."""
    return SUFFIX_START in node and _NAME.fullmatch(node) is not None


def sample_name(node: str) -> str:
    """Return a name that this node could get if it were ephemeral, or "" if it can get none."""
    can_get_suffix = 0 < len(node) <= LONGEST_NAME and not is_ephemeral(node)
    return node + SUFFIX_START + "0f" * SUFFIX_BYTES if can_get_suffix else ""


def without_old_ephemerals(offers: dict[str, int]) -> dict[str, int]:
    """Return the offers for a report. The latest ephemeral nodes stay, so that a client waits for their reports."""
    old = set([node for node in offers if is_ephemeral(node)][:-_REPORTED_COUNT])
    return {node: offer for node, offer in offers.items() if node not in old}
