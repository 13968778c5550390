"""Release gates: the release that changed how a stored log executes, or how a store is laid out.

The cluster version is the release that all nodes use. A cluster finalizes an upgrade only when every member has the new
code (execution/upgrade.py). store/formats.py derives the format versions from the release.

Every running cluster has at least OLDEST_RELEASE. So the gates up to that one are compared only with the release of a
replica that replays an old log, of a store or of a backup. They are permanent.
"""

FIRST_RELEASE = 1
"""The release of a log that has no upgrade recorded."""

OLDEST_RELEASE = 15
"""The lowest cluster version at which this code runs. A node raises an older store to it when it starts."""

TRIM_RELEASE = 2
"""Entries can be trimmed, and decrees forgotten."""

TTL_RELEASE = 2
"""The commands Expiring and Restore. They have tags of their own, because release 1 would ignore a further field."""

CLAIM_RELEASE = 4
"""The commands Add and ClaimFree, and the condition Free."""

ID_RELEASE = 4
"""A cluster has an id."""

LOADING_RELEASE = 4
"""The log can load users' state machines from a backup."""

RAISED_RELEASE = 4
"""A state machine's exception is the result of its command. Before, it stops the node."""

ROLLBACK_DETECTION_RELEASE = 4
"""Stores count their synced writes, so that a stale or cloned one is detected."""

CHANGES_RELEASE = 5
"""The log carries what a call of a replicated class has changed. Before, every replica runs the call."""

KEEP_RELEASE = 5
"""The command KeepTtl and the query GetTtl."""

QUOTA_RELEASE = 5
"""The command SetQuota, and the default quota of a new cluster."""

EXEMPT_RELEASE = 6
"""The command ExemptTransaction."""

SLOT_IDS_RELEASE = 6
"""A store appends the ids of a slot as one row (redpaxos/storage/schema.py)."""

ID_FILES_RELEASE = 7
"""A store keeps the index of its older ids in files (redpaxos/storage/id_files.py)."""

CHECKSUM_RELEASE = 7
"""Digests and snapshots include a running hash of the log's entries, and the checksums of all keys."""

STORE_CHECK_RELEASE = 7
"""A store keeps row totals (redpaxos/storage/totals.py), survives damaged chosen values, and accepts `Repaired`."""

STREAM_RELEASE = 8
"""Entries have times, and may belong to streams. A store keeps the notes of its slots (notes.py)."""

ROWID_RELEASE = 8
"""The tables of a store that have large rows may have a rowid (redpaxos/storage/schema.py)."""

ID_JUMP_RELEASE = 8
"""A restore makes the numbers of ids() jump, as it does for fencing tokens."""

RECORD_RELEASE = 8
"""Producers keep records in the key-value store, which hides them (machines/kv/hidden.py)."""

RESTORE_GATE_RELEASE = 9
"""While a backup is being restored, the log executes no client's append."""

RECORD_QUOTA_RELEASE = 9
"""Hidden records have a bound of their own, and use none of the quota of the program's keys."""

ID_BOUND_RELEASE = 9
"""The command BoundedRestore."""

ALL_COMMANDS_RELEASE = ID_BOUND_RELEASE
"""The first release that has every command of the key-value store."""

REFUSED_VALUE_RELEASE = 9
"""A store drops the values of refused appends once recovery no longer needs them."""

MISSING_MACHINE_RELEASE = 9
"""No node leads without a state machine that the log has called."""

CONSUMER_RELEASE = 9
"""The key-value store hides the keys of consumers, and retention waits for them (machines/kv/consumers.py)."""

PIECES_RELEASE = 9
"""A store keeps a large slot with streams in pieces, so that one entry can be read alone."""

DELAY_RELEASE = 15
"""Operations without a session, which hold the values of delayed proposals (machines/kv/delays.py)."""

DELAYED_ID_RELEASE = 16
"""Replicas refuse an id that is waiting or cancelled, and the entry of a delayed value has its due time."""

DELAY_MANY_RELEASE = 16
"""The messages DelayMany and CheckDelays."""

PACK_RELEASE = 16
"""A leader packs large batches (slots/packs.py)."""

MERGE_RELEASE = 16
"""The messages SubmitMerged and Appended."""
