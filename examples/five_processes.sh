#!/bin/sh
# Run the three roles of Paxos as five processes, and propose a value with redis-cli.
#
#     sh five_processes.sh [redis://localhost:6379]
set -eu
redis=${1:-redis://localhost:6379}
cluster=roles-$$
data=$(mktemp -d)
pids=
trap 'kill $pids 2>/dev/null || true; wait; rm -rf "$data"' EXIT
trap 'exit 130' INT TERM

redis-cli -u "$redis" PING >/dev/null || {
    echo "This example needs redis-cli and a running Redis: start redis-server, or pass its URL." >&2
    exit 1
}
export REDPAXOS_REDIS="$redis" REDPAXOS_CLUSTER="$cluster"

# Only acceptors are members, because only they vote.
start() {
    redpaxos actor run "$2" "$1" --members a1,a2,a3 --data-dir "$data/$1" >"$data/$1.log" 2>&1 &
    pids="$pids $!"
    echo "started $2 $1"
}
start a1 acceptor
start a2 acceptor
start a3 acceptor
start p1 proposer
start l1 learner

# A proposal is lost if the proposer has not subscribed yet, so retry until the learner knows the value.
# The id makes the retries safe.
for _ in $(seq 60); do
    redis-cli -u "$redis" PUBLISH "redpaxos:$cluster:propose" '{"value": "Hello, Paxos!", "id": "greeting"}' >/dev/null
    if learned=$(redpaxos log show --node l1 --timeout 2 2>/dev/null) && [ -n "$learned" ]; then
        echo "l1 has learned:"
        echo "$learned"
        exit
    fi
    sleep 0.5
done
echo "l1 has learned nothing; the logs of the five:" >&2
cat "$data"/*.log >&2
exit 1
