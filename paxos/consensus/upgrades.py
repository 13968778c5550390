"""What the cluster's release and id mean for a leader."""

from redpaxos.paxos.context import NodeContext
from redpaxos.paxos.machines.kv.quota import DEFAULT_QUOTA_BYTES
from redpaxos.paxos.releases import FIRST_RELEASE, ID_RELEASE, QUOTA_RELEASE, THRIFTY_RELEASE
from redpaxos.paxos.storage.formats import Releases
from redpaxos.paxos.values import Action, Upgrade


def must_await_cluster_id(context: NodeContext) -> bool:
    """Return whether the first leader of a new cluster has to wait. The cluster's id comes before any command."""
    return context.cluster_id.is_awaited


def upgrade_for_next_batch(context: NodeContext) -> tuple[Action, ...]:
    """Return the action that turns the log to the cluster's release, or none if the log has turned.

    The decision of the cluster's id also turns the cluster, but takes no slot. So the log has to follow before the
    first command that needs the release.
    """
    releases = context.releases
    is_log_behind = releases.executed < releases.cluster
    # To an earlier release the cluster turns only through the log, which then has its `Upgrade` already.
    if is_log_behind and releases.cluster >= ID_RELEASE:
        return (Upgrade(releases.cluster, first_quota_bytes(releases)),)
    return ()


def first_quota_bytes(releases: Releases) -> int:
    """Return the quota that the log's first batch sets if the cluster is new, and 0 otherwise.

    Only a cluster with an empty log turns ahead of its log. A replica that merely lags has an earlier `Upgrade` to
    execute, after which the one with this quota does nothing.
    """
    is_new = releases.executed == FIRST_RELEASE and releases.cluster >= QUOTA_RELEASE
    return DEFAULT_QUOTA_BYTES if is_new else 0


def supports_thrifty_quorum(context: NodeContext) -> bool:
    """Return whether every acceptor listens for proposals to partners, which those of older releases do not."""
    return context.releases.cluster >= THRIFTY_RELEASE
