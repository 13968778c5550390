#!/bin/sh
# Print the times of the newest backups in a directory of `redpaxos backup --keep`, as Prometheus metrics.
#
#   sh backup-age.sh DIRECTORY
#
# The time comes from the file's name, so a fresh copy of an old backup does not count as new. A file that is more than
# five minutes in the future does not count at all, and the time is 0 if no file counts. The script exits with 1 if the
# newest full backup is more than 26 hours old, or if there are incremental backups and none is from the last hour. It
# needs GNU date.
set -eu
directory=${1:?usage: sh backup-age.sh DIRECTORY}
now=$(date +%s)
limit=$(date --utc --date "@$((now + 300))" '+%Y%m%d %H:%M:%S')

times_of() {
    ls "$directory" | sed -En 's/.*-([0-9]{8})T([0-9]{2})([0-9]{2})([0-9]{2})Z'"$1"'$/\1 \2:\3:\4/p'
}

newest() {
    found=$(echo "$1" | awk -v limit="$limit" '$0 <= limit' | sort | tail -n 1)
    date --utc --date "${found:-@0}" +%s
}

full=$(newest "$(times_of '\.backup')")
increments=$(times_of '-[0-9a-f]{8}\.increment')
echo "redpaxos_backup_timestamp_seconds $full"
if [ -n "$increments" ]; then
    incremental=$(newest "$increments")
    echo "redpaxos_incremental_backup_timestamp_seconds $incremental"
    [ $((now - incremental)) -le 3600 ] || exit 1
fi
[ $((now - full)) -le $((26 * 3600)) ]
