"""Check that a cluster is empty before a restore, and name the data that is in the way."""

from redpaxos.admin.backup.file import Header
from redpaxos.admin.backup.source import Source
from redpaxos.client import Client
from redpaxos.consumers import advice
from redpaxos.errors import RejectedError
from redpaxos.machines.kv.hidden import CONSUMER_PREFIX, DELAY_PREFIX, RECORD_PREFIX
from redpaxos.machines.kv.stored_consumers import consumers_in


def require_blank(client: Client, cluster: Source, header: Header, timeout: float) -> None:
    """Raise RejectedError if the cluster has data that prevents the restore of the backup with this header."""
    moment = cluster.moment

    def has_keys(prefix: str) -> bool:
        return next(client.kv.items(prefix, timeout=timeout), None) is not None

    # The unfinished restore of another backup hides the keys and the decrees.
    is_readable = moment.restoration is None or moment.restoration.is_done
    has_only_hidden_keys = bool(moment.key_count) and is_readable and not has_keys("")
    stored = consumers_in(client.kv.items(CONSUMER_PREFIX, timeout=timeout)) if has_only_hidden_keys else ()
    names = [each.name for each in stored]
    consumers = [f"consumer {name!r}" for name in names]
    has_producers = has_only_hidden_keys and has_keys(RECORD_PREFIX)
    has_delays = has_only_hidden_keys and has_keys(DELAY_PREFIX)
    found = {
        "another backup": moment.restoration,
        "keys": moment.key_count and not (consumers or has_producers or has_delays),
        "delayed proposals": has_delays,
        "records of producers or imports": has_producers,
        "log entries": moment.end_revision - 1,  # Revisions are counted from 1.
        # Only a backup that contains state machines could overwrite those of the cluster.
        "state machines": header.machines and any(image.is_used for image in cluster.images().values()),
        "decrees": is_readable and next(cluster.decrees(), None),
    }
    kinds = [kind for kind, some in found.items() if some]
    if not kinds and not consumers:
        return
    is_own = bool(cluster.cluster_id) and cluster.cluster_id == header.cluster_id
    which = "the original cluster is still running, and" if is_own else "the cluster"
    if kinds or is_own:
        remedy = "restore into a new one, with a new name and new directories"
    else:
        commands = " and ".join(advice.command("del", name) for name in names)
        remedy = f"stop the workers, run {commands}, and restore again"
    raise RejectedError(f"{which} has other data ({', '.join(kinds + consumers)}): {remedy}")
