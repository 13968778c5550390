"""Read from the nodes' reports how much of the cluster's quota is used, and warn before it is reached."""

from collections.abc import Iterable
from typing import NamedTuple

from redpaxos.admin.report import Report
from redpaxos.paxos.machines.kv.items import KEY_OVERHEAD_BYTES

UNITS = {"TiB": 1024**4, "GiB": 1024**3, "MiB": 1024**2, "KiB": 1024}
"""The units in which sizes are shown, the largest first."""

_WARNING_PERCENT = 80
_ADVICE = "delete what you no longer need (see `redpaxos kv usage`), or raise the quota with `redpaxos quota set SIZE`"


class Usage(NamedTuple):
    """The size of the state and its quota, as one node has them. A quota of 0 is none."""

    node: str
    state_bytes: int
    quota_bytes: int
    is_rejecting: bool = False

    @property
    def is_full(self) -> bool:
        """Whether there is too little space for any new key, or for the last write that was rejected."""
        free_bytes = self.quota_bytes - self.state_bytes
        return bool(self.quota_bytes) and (self.is_rejecting or free_bytes <= KEY_OVERHEAD_BYTES)

    @property
    def full_warning(self) -> str:
        """What a full cluster means and what to do about it; empty if it is not full."""
        if not self.is_full:
            return ""
        free = size_text(max(0, self.quota_bytes - self.state_bytes))
        return (
            f"writes that need more space are rejected ({free} free of the {size_text(self.quota_bytes)} quota), "
            f"but reads, deletions and native locks are exempt: {_ADVICE}"
        )

    @property
    def percent(self) -> int:
        """How much of the quota is used, rounded down; 0 without a quota."""
        return 100 * self.state_bytes // self.quota_bytes if self.quota_bytes else 0

    @property
    def line(self) -> str:
        """Both figures in words."""
        state = f"the state has {size_text(self.state_bytes)}"
        if not self.quota_bytes:
            return f"{state}, and no quota"
        return f"{state}, {self.percent} % of its quota of {size_text(self.quota_bytes)}"

    @property
    def warning(self) -> str:
        """What an operator should do; empty while there is room enough."""
        if self.percent < _WARNING_PERCENT:
            return ""
        return f"{self.line}, beyond which writes are rejected: {_ADVICE}"


def usage_in(reports: Iterable[Report]) -> Usage | None:
    """Return the figures of the node that has learned the most, or None if no node tells them."""
    for report in sorted(reports, key=lambda report: (report.slots or 0, report.leads), reverse=True):
        if report.state_bytes is not None:
            return Usage(report.node, report.state_bytes, report.quota_bytes or 0, report.quota_rejecting)
    return None


def size_text(size_bytes: int) -> str:
    """Return a size in the largest unit that it reaches, such as `1.5 GiB`."""
    for unit, unit_bytes in UNITS.items():
        if size_bytes >= unit_bytes:
            return f"{round(size_bytes / unit_bytes, 1):g} {unit}"
    return f"{size_bytes} bytes"
