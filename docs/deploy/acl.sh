#!/bin/sh
# Print a Redis ACL file for a cluster:
#
#     sh acl.sh [--prefix PREFIX] [--own-channels | --all-channels] CLUSTER NODE... > users.acl
#
# It has the users of docs/security.md and `admin`, and disables `default`. Each user's name and password are in
# USER.login in the current directory, in the format of --credentials-file. Missing files get a random password.
# The output contains only hashes of the passwords. To rotate a password, rename USER.login to USER.retiring: the user
# then gets a new password, and keeps the old one for as long as that file exists.
#
# app:NAME         In place of a NODE, add the user NAME with the rights of `app`, as a login for one application.
# celery:NAME      In place of a NODE, add the user NAME for Celery's broker_url and result_backend. It may use all keys
#                  and read all channels, but publishes only on those of Celery.
# --prefix PREFIX  Begin each user's name with PREFIX, and omit `admin` and `default`. Append this output to the ACL file
#                  of a server that has other users, such as those of another cluster. It needs one of the next two.
# --own-channels   Deny PSUBSCRIBE, so that users can subscribe only to this cluster's channels. The ACL then cannot tell
#                  a node's messages from a client's, so sign the messages.
#                  PSUBSCRIBE needs all channels, because an ACL must list each pattern literally, and each client's
#                  pattern contains its random name.
# --all-channels   Let the users of nodes and applications subscribe to every channel of the server, and so read the
#                  messages of all its other users. This is the default without --prefix.
set -eu
umask 077

fail() {
    echo "acl.sh: $*" >&2
    exit 2
}

check_name() {
    case $1 in
        "" | *[!A-Za-z0-9_.-]*) fail "'$1' is not a name: use letters, digits, _, . and -, with one argument for each node" ;;
        --*) echo "acl.sh: '$1' is used as a name; the options go before the cluster" >&2 ;;
    esac
}

prefix=
channels=
while [ $# -ge 2 ]; do
    case $1 in
        --prefix) check_name "$2"; prefix=$2; shift 2 ;;
        --own-channels | --all-channels)
            [ "${channels:-$1}" = "$1" ] || fail "use either --own-channels or --all-channels"
            channels=$1
            shift
            ;;
        *) break ;;
    esac
done
[ $# -ge 2 ] || fail "usage: sh acl.sh [--prefix PREFIX] [--own-channels | --all-channels] CLUSTER NODE..."
[ -z "$prefix" ] || [ -n "$channels" ] ||
    fail "--prefix is for a shared server: add --own-channels and sign the cluster's messages," \
        "or add --all-channels to let its users read every channel"
cluster=$1
check_name "$cluster"
shift
for name; do
    case $name in
        celery:*)
            [ "$channels" != --own-channels ] || fail "Celery needs PSUBSCRIBE, so $name cannot have --own-channels"
            check_name "${name#celery:}"
            ;;
        *) check_name "${name#app:}" ;;
    esac
done
repeated=$(printf '%s\n' default admin app door "$@" | sed 's/^app://; s/^celery://' | sort | uniq -d)
[ -z "$repeated" ] || fail "each node needs its own user, and this name is taken: $repeated"

# Add the password of the user $1 in the file $2 to $hashes.
add_hash() {
    password=$(sed -n 2p "./$2")
    [ "$(sed -n 1p "./$2")" = "$1" ] && [ -n "$password" ] || fail "$2 must have two lines: $1, and a password"
    hash=$(printf %s "$password" | openssl dgst -sha256 -r)
    hashes="$hashes #${hash%% *}"
}

# Add the user $1 with the rules $2 to $users.
user() {
    name=$prefix$1
    if [ ! -e "$name.login" ]; then
        password=$(openssl rand -hex 32)
        printf '%s\n' "$name" "$password" >"$name.login"
    fi
    hashes=
    add_hash "$name" "$name.login"
    if [ -e "$name.retiring" ]; then
        add_hash "$name" "$name.retiring"
        echo "acl.sh: $name also keeps its old password, until you delete $name.retiring" >&2
    fi
    users="${users}user $name reset on$hashes $2
"
}

internal="&redpaxos:{$cluster.0}:*"
heartbeats="&redpaxos:heartbeat:*"
answers="&redpaxos:$cluster:chosen &redpaxos:$cluster:rejected &redpaxos:$cluster:reply:*"

# Add the node or application $1, which publishes as a client and as the sender $2, and on the channels $3.
# With --ephemeral, that sender has a suffix.
participant() {
    if [ "$channels" = --own-channels ]; then
        publish=$internal
        subscribe="resetchannels +subscribe $internal &redpaxos:$cluster:* $heartbeats"
    else
        publish="${2:+$internal:from:$2 $internal:from:$2.eph-* }$internal:from:client-*"
        # Redis allows only the patterns that an ACL lists literally, and a client's pattern contains a random name.
        subscribe="+subscribe +psubscribe allchannels"
    fi
    user "$1" "+client|reply (resetchannels +publish $publish ${3:+$3 }$heartbeats) ($subscribe)"
}

# Printing comes last, because Redis would load a partial file.
users=
if [ -z "$prefix" ]; then
    users="user default reset off
"
    user admin "+@all allkeys allchannels"
fi
for node; do
    case $node in
        app:*) participant "${node#app:}" "" "" ;;
        celery:*) user "${node#celery:}" "+@all -@dangerous allkeys resetchannels &/* &celery-task-meta-* (+psubscribe allchannels)" ;;
        *) participant "$node" "$node" "$answers" ;;
    esac
done
participant app "" ""
user door "+ping +unsubscribe +client|setname (resetchannels +publish &redpaxos:$cluster:propose) (resetchannels +subscribe $answers)"
printf %s "$users"
