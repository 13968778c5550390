"""Every limit of the gateway. The manual states them all."""

from redpaxos.paxos.machines.kv.messages import LONGEST_TTL_SECONDS, OPERATION_COUNT

_KIB = 1024
_MIB = 1024 * 1024

# ---- connections -----------------------------------------------------------------------------------------------------

CONNECTION_COUNT = 10_000
"""A further connection gets an error, and is closed."""
LOGIN_SECONDS = 10.0
"""A connection has this long for the handshake of TLS, and as long again to log in."""
LOGIN_COMMAND_COUNT = 32
LOGIN_COMMAND_BYTES = 4 * _KIB
"""Before its login a connection may send so many commands, each of this size."""
READ_AHEAD_BYTES = 256 * _KIB
"""The gateway stops reading from a connection while this much waits behind the present command."""
UNREAD_BYTES = 16 * _MIB
"""A connection is closed when this much of its replies and messages waits for a slow reader."""
SUBSCRIPTION_COUNT = 1000
"""Of one connection: channels and patterns together."""
PATTERN_BYTES = 8 * _KIB
"""All patterns of one connection. No other command runs while the gateway compiles them, or matches a message."""

# ---- commands --------------------------------------------------------------------------------------------------------

ANSWER_SECONDS = 3.8
"""A command is answered within 4 s, because redis-py sends it again after 5 s."""
DRAIN_SECONDS = 2.0
"""A gateway that stops runs the commands that it has received for so long, and then refuses the rest."""
COMMAND_BYTES = _MIB
WORD_COUNT = 25_000
"""The size of one command, and of all that MULTI queues. A command is a flat list of words, so nothing nests."""
INLINE_BYTES = 4 * _KIB
"""The size of a command that is sent as a line of text."""
QUEUED_COUNT = 1000
"""The commands between MULTI and EXEC."""
SCRIPT_BYTES = 4 * _MIB
"""The scripts that these commands name by EVALSHA, each as often as it is named."""
NAME_BYTES = 1000
"""The name of a key, a channel, a lock or a connection, and a pattern."""
DATABASE_COUNT = 16
LISTED_COUNT = 100_000
"""The keys that KEYS returns."""
OWNER_BYTES = 256
"""The owner of LOCK."""
TIME_SECONDS = LONGEST_TTL_SECONDS
"""The time of a key or a lock."""

# ---- one transaction: a command, a script, or MULTI with its WATCH ---------------------------------------------------

KEY_COUNT = OPERATION_COUNT
STEP_COUNT = OPERATION_COUNT
"""A changed key takes one step, and a message two."""
READ_BYTES = 2 * _MIB
"""What the keys contain together. The nodes' setting `value_bytes` limits what is written."""
ELEMENT_COUNT = 10_000
"""The fields of a hash, or the members of a set or sorted set."""

# ---- a group: the commands of one connection that share a transaction ------------------------------------------------

GROUP_COUNT = 128
GROUP_BYTES = 256 * _KIB
"""A group ends at this size of its requests, or of its replies and writes."""
GROUP_SECONDS = 0.1
"""After computing for so long, a group commits what it has."""
CLOSED_SECONDS = 0.25
"""If a group of a closed connection takes longer, its client may have timed out and resent it. Only releases go on."""

# ---- the embedded Redis ----------------------------------------------------------------------------------------------

SCRIPT_SECONDS = 0.5
EMBEDDED_REDIS_BYTES = 256 * _MIB
"""The embedded Redis's memory. Only Linux enforces it."""
RESULT_BYTES = 8 * _MIB
"""What the embedded Redis returns: the reply, the keys' new contents, and the messages."""

# ---- what a gateway remembers ----------------------------------------------------------------------------------------

GUESS_BYTES = 32 * _MIB
"""The contents of the keys that were used last."""
KNOWN_SCRIPT_BYTES = 8 * _MIB
"""The scripts that were used last."""
LOADED_SCRIPT_SECONDS = 24 * 60 * 60.0
CURSOR_SECONDS = 60 * 60.0
"""How long the store keeps a script of SCRIPT LOAD, and a cursor of SCAN."""
