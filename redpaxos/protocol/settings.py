"""The times and sizes that a deployment may change. The defaults suit one data centre."""

import math
import re
from collections.abc import Mapping
from typing import Any

from msgspec import Struct
from msgspec.structs import asdict, replace

from redpaxos.protocol.errors import ConfigurationError
from redpaxos.protocol.messages.codec import FRAME_BYTES
from redpaxos.protocol.releases import OLDEST_RELEASE
from redpaxos.protocol.store.formats import KEPT_RELEASES, RELEASE

# A longer wait is a mistake, and some timers cannot take one that is much longer.
_LONGEST_SECONDS = 24 * 60 * 60
# One message may hold a page, a batch and a value together. The other half of the frame is for overhead.
_TOGETHER_BYTES = FRAME_BYTES // 2
# The default of batch_bytes shrinks as far as the second size, to make room for a large value_bytes or page_bytes.
_BATCH_BYTES = 1024 * 1024
_SHRUNK_BATCH_BYTES = 64 * 1024
_PAGE_PAUSE_SECONDS = 0.05
# A copy of the log or of the votes is long once it has reached this size.
_LONG_COPY_BYTES = 2 * 1024 * 1024

SHARED_SETTINGS = (
    "retention_entries",
    "retention_bytes",
    "retention_days",
    "duplicate_window_days",
    "value_bytes",
    "page_bytes",
    "heartbeat_seconds",
    "election_timeout_seconds",
    "election_jitter_seconds",
    "request_timeout_seconds",
)
"""The settings that should be equal on all nodes. The others only tune the node that has them."""


class Settings(Struct, frozen=True):
    """Times in seconds, sizes in bytes."""

    # The leader sends a heartbeat this often. A node that receives none within the timeout, plus a random fraction of
    # the jitter, starts an election.
    heartbeat_seconds: float = 0.1
    election_timeout_seconds: float = 0.35
    election_jitter_seconds: float = 0.2
    # An unanswered message is sent again after this long. Large values and pages wait while they are in transit.
    retry_seconds: float = 0.25
    # A decree is a named value that any node may propose, without a leader. After a rejection its proposer backs off
    # for a random fraction of base * 2^rejections, limited by the cap.
    backoff_base_seconds: float = 0.02
    backoff_cap_seconds: float = 1.0
    # A command that was not proposed within this time is answered with "not done".
    request_timeout_seconds: float = 3.0
    # The leader delays decisions for this long in order to batch them. Decisions that no other node needs yet are
    # delayed for up to a heartbeat.
    commit_linger_seconds: float = 0.005
    # A learner that has missed a slot waits this long before it fetches the slot.
    fetch_backoff_seconds: float = 0.05
    # A batch closes at batch_bytes.
    # At most window_slots and window_bytes are in flight, and at most waiting_bytes wait to be proposed.
    batch_bytes: int = _BATCH_BYTES
    window_slots: int = 64
    window_bytes: int = 8 * 1024 * 1024
    waiting_bytes: int = 64 * 1024 * 1024
    # The largest value of a command, and the size at which a page of log slots closes.
    value_bytes: int = 1024 * 1024
    page_bytes: int = 256 * 1024
    # A learner that is far behind waits this long between two pages, to limit the load on the other nodes.
    # A long copy pauses only if this is above the default.
    page_pause_seconds: float = _PAGE_PAUSE_SECONDS
    # A replica saves a snapshot after executing this many bytes, and at least the size of its last snapshot. It pauses
    # between parts.
    snapshot_bytes: int = 16 * 1024 * 1024
    snapshot_pause_seconds: float = 0.01
    # This much of the log below the snapshot is kept, for nodes that were down briefly.
    # Slots with commands stay until trimmed.
    kept_log_bytes: int = 64 * 1024 * 1024
    # Replicas compare digests of their state about this often, as long as slots are executed.
    audit_seconds: float = 1.0
    # This node prevents the cluster version from exceeding this release, so that nodes can still be downgraded.
    # checked() replaces the number of a version that introduced no release with the release that the version uses.
    max_cluster_version: int = RELEASE
    # The leader trims the values of entries beyond this count, this total size, or this age. 0 means no limit.
    # Most of the running nodes that can lead must agree (requests/retention.py).
    retention_entries: int = 0
    retention_bytes: int = 0
    retention_days: float = 0.0
    # The id of a trimmed entry counts as used until this many days after it was proposed; 0 means forever.
    duplicate_window_days: float = 30.0
    # The leader sends a proposal to just a quorum of acceptors if no other is in flight, and to the rest only if one of
    # them does not reply.
    quorum_first: bool = True
    # Each event loop checks every row of its store at least once in this time; with 0 only when it reads the row.
    scrub_seconds: float = 6 * 60 * 60.0
    # An application's actor is hung if a Paxos message waits, and its thread has taken no message for this long.
    hung_actor_seconds: float = 10.0

    def as_dict(self) -> dict[str, Any]:
        """Return the settings by name."""
        return asdict(self)

    def checked(self) -> Settings:
        """Return these settings. Raise ConfigurationError if one is out of bounds or they cannot work together."""
        for name, value in self.as_dict().items():
            # This is the only setting that is not a number.
            if name == "quorum_first":
                continue
            may_be_zero = name.startswith(("retention_", "duplicate_window_", "scrub_"))
            is_large_enough = value >= 0 if may_be_zero else value > 0
            if not is_large_enough:
                raise ConfigurationError(f"{name} must be above 0, found {value}")
            if name.endswith("_seconds") and value > _LONGEST_SECONDS:
                raise ConfigurationError(f"{name} must be at most {_LONGEST_SECONDS}, found {value}")
        if self.max_cluster_version < OLDEST_RELEASE:
            raise ConfigurationError(
                f"max_cluster_version must be at least {OLDEST_RELEASE}, found {self.max_cluster_version}: "
                f"this version cannot run beside nodes before 0.{OLDEST_RELEASE}"
            )
        if self.max_cluster_version in KEPT_RELEASES:
            return replace(self, max_cluster_version=KEPT_RELEASES[self.max_cluster_version]).checked()
        if self.max_cluster_version > RELEASE:
            minor = max(RELEASE, *KEPT_RELEASES)
            raise ConfigurationError(
                f"max_cluster_version must be at most {minor} in redpaxos 0.{minor}, found {self.max_cluster_version}"
            )
        together = self.value_bytes + batch_limit(self) + self.page_bytes
        if together > _TOGETHER_BYTES:
            raise ConfigurationError(
                f"value_bytes, batch_bytes and page_bytes must be at most {_TOGETHER_BYTES} together, "
                f"found {together}, because one message of {FRAME_BYTES} bytes may hold all three"
            )
        # With a shorter timeout, one lost heartbeat would start an election.
        if self.election_timeout_seconds < 2 * self.heartbeat_seconds:
            raise ConfigurationError("election_timeout_seconds must be at least twice heartbeat_seconds")
        return self


def with_version_number(values: Mapping[str, Any]) -> dict[str, Any]:
    """Copy these settings, converting a `max_cluster_version` such as "0.15" or "0.15.0" to its minor number.

    A float is left to be rejected, because 0.10 equals 0.1.
    """
    numbers = dict(values)
    value = values.get("max_cluster_version")
    version = re.fullmatch(r"0\.([0-9]{1,4})(\.[0-9]+)?", value) if isinstance(value, str) else None
    if version:
        numbers["max_cluster_version"] = int(version[1])
    return numbers


def batch_limit(settings: Settings) -> int:
    """Return the size at which a batch closes."""
    if settings.batch_bytes != _BATCH_BYTES:
        return settings.batch_bytes
    room_bytes = _TOGETHER_BYTES - settings.value_bytes - settings.page_bytes
    return max(_SHRUNK_BATCH_BYTES, min(_BATCH_BYTES, room_bytes))


def page_pause(settings: Settings, copied_bytes: int) -> float:
    """Return the seconds to wait before the next page, after copying this much from other nodes.

    A long copy does not pause, because the cluster tolerates one failure fewer until it ends. Only one page is in
    flight, so a write still waits for at most one, and Redis buffers no more. An operator can still throttle the copy.
    """
    is_throttled = settings.page_pause_seconds > _PAGE_PAUSE_SECONDS
    return settings.page_pause_seconds if is_throttled or copied_bytes < _LONG_COPY_BYTES else 0.0


def shared_values(settings: Settings) -> dict[str, float]:
    """Return the settings that should be equal on all nodes. JSON has no infinity, so an infinite limit is 0."""
    values = {name: getattr(settings, name) for name in SHARED_SETTINGS}
    return {name: 0 if value == math.inf else value for name, value in values.items()}


class CallSettings(Struct, frozen=True):
    """Settings of a client's session. Times in seconds, sizes in bytes."""

    # The session expires when the leader has received nothing from it for this long.
    expiry_seconds: float = 60.0
    # An unanswered operation is sent again after this long.
    # The wait doubles each time, and shrinks again when responses arrive in time.
    first_resend_seconds: float = 0.25
    last_resend_seconds: float = 2.0
    # After a rejection the client waits this long before it looks for the leader. Each wait is twice as long as the
    # last.
    first_pause_seconds: float = 0.02
    last_pause_seconds: float = 0.2
    # At most this many operations are unanswered.
    window_count: int = 4096
    # An operation's number is at most this far above the first unanswered one, since replicas keep the results from
    # there on.
    span_count: int = 32_768
    # The approximate size limit for a client's requests in flight, and for the responses that it expects.
    window_bytes: int = 4 * 1024 * 1024
    call_bytes: int = 256 * 1024


CALL_SETTINGS = CallSettings()
