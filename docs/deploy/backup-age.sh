#!/bin/sh
# Print the times of the newest backups in a directory of `redpaxos backup --keep`, as Prometheus metrics.
#
#   sh backup-age.sh DIRECTORY
#
# The time comes from the file's name, so a fresh copy of an old backup does not count as new. The time is 0 if there is
# no full backup. The script exits with 1 if the newest full backup is more than 26 hours old, or if there are
# incremental backups and none is from the last hour. It needs GNU date.
set -eu
directory=${1:?usage: sh backup-age.sh DIRECTORY}

newest() {
    found=$(ls "$directory" | sed -En 's/.*-([0-9]{8})T([0-9]{2})([0-9]{2})([0-9]{2})Z'"$1"'$/\1 \2:\3:\4/p' | sort | tail -n 1)
    date --utc --date "${found:-@0}" +%s
}

now=$(date +%s)
full=$(newest '\.backup')
incremental=$(newest '-[0-9a-f]{8}\.increment')
echo "redpaxos_backup_timestamp_seconds $full"
if [ "$incremental" -gt 0 ]; then
    echo "redpaxos_incremental_backup_timestamp_seconds $incremental"
    [ $((now - incremental)) -le 3600 ] || exit 1
fi
[ $((now - full)) -le $((26 * 3600)) ]
