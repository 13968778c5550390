"""Check an operator's bound on the numbers that ids() has issued, above which a restored cluster is to continue.

The bound is an id and not a distance from the backup's ids. A generator jumps only when it is next used, so the backup
of a restored cluster can be far behind the ids that this cluster issued a moment later.
"""

from redpaxos.admin.backup.file import Backup, KeyRecord
from redpaxos.errors import RejectedError
from redpaxos.machines.kv.hidden import RECORD_PREFIX
from redpaxos.machines.kv.store import IDS_KEY


def check_id_bound(ids_above: object, backup: Backup, default_bound: int) -> None:
    """Raise RejectedError if the bound is invalid, or if the backup shows that a higher id was issued."""
    # With ids above the store's revision, the default jump of a later restore would be too small.
    if type(ids_above) is not int or not 0 <= ids_above <= default_bound:
        raise RejectedError(
            f"the bound on ids must be a whole number from 0 to its default of {default_bound}, found {ids_above!r:.40}"
        )
    keys = (key for key in backup.records(KeyRecord) if not key.key.startswith(RECORD_PREFIX))
    highest_id, name = max(((key.version, key.key) for key in keys if IDS_KEY.fullmatch(key.key)), default=(0, ""))
    if highest_id > ids_above:
        raise RejectedError(
            f"ids cannot continue above {ids_above}, because the generator {name!r} had already issued {highest_id} "
            "when the backup was taken: give a number that no id has exceeded, even after the backup"
        )
