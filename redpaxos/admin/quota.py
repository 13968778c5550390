"""Read the cluster's quota usage from the nodes' reports, and warn before the quota is reached."""

from collections.abc import Iterable
from typing import NamedTuple

from redpaxos.admin.report import Report
from redpaxos.machines.kv.items import KEY_OVERHEAD_BYTES

UNITS = {"TiB": 1024**4, "GiB": 1024**3, "MiB": 1024**2, "KiB": 1024}
"""The units in which sizes are shown, the largest first."""

_WARNING_PERCENT = 80
_ADVICE = "delete what you no longer need (see `redpaxos kv usage`), or raise the quota with `redpaxos quota set SIZE`"


class Usage(NamedTuple):
    """The state size and the quota, as reported by one node. A quota of 0 means no quota."""

    node: str
    state_bytes: int
    quota_bytes: int
    is_rejecting: bool = False
    record_bytes: int = 0
    record_limit_bytes: int = 0

    @property
    def is_full(self) -> bool:
        """Whether the free space is too small for a new key, or too small for the most recently rejected write."""
        free_bytes = self.quota_bytes - self.state_bytes
        return bool(self.quota_bytes) and (self.is_rejecting or free_bytes <= KEY_OVERHEAD_BYTES)

    @property
    def full_warning(self) -> str:
        """The warning and advice for a full cluster, or an empty string if it is not full."""
        if not self.is_full:
            return ""
        free = size_text(max(0, self.quota_bytes - self.state_bytes))
        return (
            f"writes that need more space are rejected ({free} free of the {size_text(self.quota_bytes)} quota), "
            f"but reads, deletions and native locks are exempt: {_ADVICE}"
        )

    @property
    def percent(self) -> int:
        """The percentage of the quota that is used, rounded down. It is 0 if there is no quota."""
        return 100 * self.state_bytes // self.quota_bytes if self.quota_bytes else 0

    @property
    def line(self) -> str:
        """A sentence with the state size and the quota."""
        state = f"the state has {size_text(self.state_bytes)}"
        if not self.quota_bytes:
            return f"{state}, and no quota"
        return f"{state}, {self.percent} % of its quota of {size_text(self.quota_bytes)}"

    @property
    def record_clause(self) -> str:
        """What follows `line` to give the size of the hidden records, or an empty string if there are none."""
        if not self.record_bytes:
            return ""
        limit = f" of their {size_text(self.record_limit_bytes)}" if self.record_limit_bytes else ""
        return f"; the hidden records of producers and consumers use {size_text(self.record_bytes)}{limit}"

    @property
    def warning(self) -> str:
        """Advice for the operator, or an empty string while there is enough space."""
        if self.percent < _WARNING_PERCENT:
            return ""
        return f"{self.line}, beyond which writes are rejected: {_ADVICE}"

    @property
    def record_warning(self) -> str:
        """Advice for the operator, or an empty string while there is enough space for hidden records."""
        if not self.record_limit_bytes or 100 * self.record_bytes < _WARNING_PERCENT * self.record_limit_bytes:
            return ""
        return (
            f"hidden records use {size_text(self.record_bytes)} of their {size_text(self.record_limit_bytes)}, "
            "beyond which new producer ids get no record, and workers cannot park streams: use fewer ids, or set a "
            "higher quota than that with `redpaxos quota set SIZE`"
        )


def usage_in(reports: Iterable[Report]) -> Usage | None:
    """Return the usage of the node with the most learned slots, or None if no node reports its usage."""
    for report in sorted(reports, key=lambda report: (report.slots or 0, report.leads), reverse=True):
        if report.state_bytes is not None:
            return Usage(
                report.node,
                report.state_bytes,
                report.quota_bytes or 0,
                report.quota_rejecting,
                report.record_bytes,
                report.record_limit_bytes,
            )
    return None


def size_text(size_bytes: int) -> str:
    """Format a size in the largest unit that fits, such as `1.5 GiB`."""
    for unit, unit_bytes in UNITS.items():
        if size_bytes >= unit_bytes:
            return f"{round(size_bytes / unit_bytes, 1):g} {unit}"
    return f"{size_bytes} bytes"
