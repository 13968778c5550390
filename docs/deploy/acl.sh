#!/bin/sh
# Print a Redis ACL file for a cluster: sh acl.sh CLUSTER NODE... > users.acl
#
# It has the users of docs/security.md and `admin`, and disables `default`. Each user's name and password are in
# USER.login in the current directory, in the format of --credentials-file. Missing files get a random password.
# The output contains only hashes of the passwords.
set -eu
umask 077

fail() {
    echo "acl.sh: $*" >&2
    exit 2
}

[ $# -ge 2 ] || fail "usage: sh acl.sh CLUSTER NODE..."
for name; do
    case $name in
        "" | *[!A-Za-z0-9_.-]*) fail "'$name' is not a name: use letters, digits, _, . and -, with one argument for each node" ;;
    esac
done
cluster=$1
shift
repeated=$(printf '%s\n' default admin app door "$@" | sort | uniq -d)
[ -z "$repeated" ] || fail "each node needs its own user, and this name is taken: $repeated"

user() {
    if [ ! -e "$1.login" ]; then
        password=$(openssl rand -hex 32)
        printf '%s\n' "$1" "$password" >"$1.login"
    fi
    password=$(sed -n 2p "$1.login")
    [ "$(sed -n 1p "$1.login")" = "$1" ] && [ -n "$password" ] || fail "$1.login must have two lines: $1, and a password"
    hash=$(printf %s "$password" | openssl dgst -sha256 -r)
    users="$users
user $1 reset on #${hash%% *} $2"
}

internal="&redpaxos:{$cluster.0}:*:from"
answers="&redpaxos:$cluster:chosen &redpaxos:$cluster:rejected &redpaxos:$cluster:reply:*"
subscribe="(+subscribe +psubscribe allchannels)"

# Printing comes last, because Redis would load a partial file.
users="user default reset off"
user admin "+@all allkeys allchannels"
for node; do
    user "$node" "+client|reply (resetchannels +publish $internal:$node $internal:client-* $answers &redpaxos:heartbeat:*) $subscribe"
done
user app "+client|reply (resetchannels +publish $internal:client-* &redpaxos:heartbeat:*) $subscribe"
user door "+ping +unsubscribe +client|setname (resetchannels +publish &redpaxos:$cluster:propose) (resetchannels +subscribe $answers)"
printf '%s\n' "$users"
