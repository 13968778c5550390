"""Back up a cluster to a file, and restore it into a new cluster. See docs/backup.md.

file         the backup file format; writes a file atomically, and validates it
log          which entries a backup lists, and the commands that rebuild a log from them
chain        reads an incremental backup and its earlier files as one backup
mounts       creates and syncs files on network shares and mounted object stores, which lack some file operations
scratch      a temporary directory for unfinished files, which is cleaned up even after a crash
state        reads the records of a backup from one replica
saving       writes a replica's state as a backup, decides which files it may overwrite, and reports omissions
source       `redpaxos backup`: the state of a running cluster, or with `--rescue` of its surviving nodes
directories  `redpaxos backup --data-dir`: the state in the data directories of stopped nodes
stand_ins    placeholders that track the size of the user state machines missing from such a backup
scheduled    `redpaxos backup --keep`: adds a full or an incremental backup to a directory
folder       names and lists the files of such a directory
predecessor  which of those files an incremental backup continues, and whether that file is usable
expiry       which of those files `--keep` and `--keep-daily` no longer keep
retention    verifies the files that stay, and deletes the expired ones
progress     the progress callback
blank        checks that a cluster is empty before a restore, and names the data that is in the way
id_bound     checks the bound of `redpaxos restore --ids-above`
restore      `redpaxos restore`
"""
