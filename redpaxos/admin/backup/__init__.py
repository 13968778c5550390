"""Back up a cluster to a file, and restore it into a new one. docs/backup.md is the manual.

file         the records of a backup; writes a file whole or not at all, and checks one
mounts       creates and syncs files on shares and mounted object stores, which support less than a disk
scratch      a directory for what is not finished, which no backup leaves behind for good
saving       writes a replica's state as a backup, decides which file it may replace, and says what it lacks
source       `redpaxos backup`: the state of a running cluster, or of its survivors without a quorum
directories  `redpaxos backup --data-dir`: the state in the directories of stopped nodes
stand_ins    follow the sizes of the users' machines that such a backup lacks
retention    `redpaxos backup --keep`: dated files, and which of them may be deleted
progress     the callback that reports progress
restore      `redpaxos restore`
"""
