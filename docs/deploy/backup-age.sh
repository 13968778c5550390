#!/bin/sh
# Print the time of the newest backup in a directory of `redpaxos backup --keep`, as a Prometheus metric.
#
#   sh backup-age.sh DIRECTORY
#
# The time comes from the file's name, so a fresh copy of an old backup does not count as new. The time is 0 if there is
# no backup. The script exits with 1 if the newest backup is more than 26 hours old. It needs GNU date.
set -eu
directory=${1:?usage: sh backup-age.sh DIRECTORY}

newest=$(ls "$directory" | sed -En 's/.*-([0-9]{8})T([0-9]{2})([0-9]{2})([0-9]{2})Z\.backup$/\1 \2:\3:\4/p' | sort | tail -n 1)
seconds=$(date --utc --date "${newest:-@0}" +%s)
echo "redpaxos_backup_timestamp_seconds $seconds"
[ $(($(date +%s) - seconds)) -le $((26 * 3600)) ]
