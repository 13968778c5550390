"""The gateway's limits. The manual documents all of them."""

from redpaxos.protocol.messages.keys import LONGEST_TTL_SECONDS, OPERATION_COUNT

_KIB = 1024
_MIB = 1024 * 1024

# ---- connections -----------------------------------------------------------------------------------------------------

CONNECTION_COUNT = 10_000
"""Any further connection receives an error and is closed."""
LOGIN_SECONDS = 10.0
"""A connection has this long for the TLS handshake, and as long again to authenticate."""
LOGIN_COMMAND_COUNT = 32
LOGIN_COMMAND_BYTES = 4 * _KIB
"""The maximum number and size of the commands that a connection may send before it authenticates."""
READ_AHEAD_BYTES = 256 * _KIB
"""The gateway stops reading from a connection while this many bytes are queued behind the current command."""
UNREAD_BYTES = 16 * _MIB
"""A connection is closed when its output buffer of replies and messages exceeds this size."""
SUBSCRIPTION_COUNT = 1000
"""The maximum number of channels and patterns for one connection."""
PATTERN_BYTES = 8 * _KIB
"""The total size of one connection's patterns. Compiling and matching them blocks all other commands."""

# ---- commands --------------------------------------------------------------------------------------------------------

ANSWER_SECONDS = 3.8
"""The deadline for a reply, because redis-py resends after 5 s. serving/libraries.py shortens it for some clients."""
DRAIN_SECONDS = 2.0
"""During shutdown the gateway executes received commands for this long, and then rejects the rest."""
COMMAND_BYTES = _MIB
WORD_COUNT = 25_000
"""The maximum size of one command, and of everything that one MULTI queues. Commands are flat, so nothing nests."""
INLINE_BYTES = 4 * _KIB
"""The maximum size of an inline command."""
QUEUED_COUNT = 1000
"""The maximum number of commands between MULTI and EXEC."""
SCRIPT_BYTES = 4 * _MIB
"""The total size of the scripts that the queued commands call by EVALSHA, counting every call."""
NAME_BYTES = 1000
"""The maximum size of a pattern, and of the name of a key, channel, lock or connection."""
DATABASE_COUNT = 16
LISTED_COUNT = 100_000
"""The maximum number of keys that KEYS returns."""
OWNER_BYTES = 256
"""The maximum size of LOCK's owner argument."""
TIME_SECONDS = LONGEST_TTL_SECONDS
"""The maximum TTL of a key or lock."""

# ---- one transaction: a command, a script, or MULTI with its WATCH ---------------------------------------------------

KEY_COUNT = OPERATION_COUNT
STEP_COUNT = OPERATION_COUNT
"""A changed key takes one step, and a message two."""
READ_BYTES = 2 * _MIB
"""The total size of the keys' values. The nodes' setting `value_bytes` limits writes."""
ELEMENT_COUNT = 10_000
"""The maximum number of fields in a hash, or of members in a set or sorted set."""

# ---- a group: the commands of one connection that share a transaction ------------------------------------------------

GROUP_COUNT = 128
GROUP_BYTES = 256 * _KIB
"""A group ends at this size of its requests, or of its replies and writes."""
GROUP_SECONDS = 0.1
"""After computing for this long, a group commits its results so far."""
CLOSED_SECONDS = 0.25
"""If a closed connection's group takes longer, the client may have resent it, so only lock releases continue."""

# ---- the embedded Redis ----------------------------------------------------------------------------------------------

SCRIPT_SECONDS = 0.5
EMBEDDED_REDIS_BYTES = 256 * _MIB
"""The embedded Redis's memory limit. Only Linux enforces it."""
RESULT_BYTES = 8 * _MIB
"""The maximum size of the embedded Redis's output: the reply, the keys' new contents, and the messages."""

# ---- caches ----------------------------------------------------------------------------------------------------------

GUESS_BYTES = 32 * _MIB
"""The size of the key cache."""
KNOWN_SCRIPT_BYTES = 8 * _MIB
"""The size of the script cache."""
LOADED_SCRIPT_SECONDS = 24 * 60 * 60.0
CURSOR_SECONDS = 60 * 60.0
"""How long the store keeps a script of SCRIPT LOAD, and a cursor of SCAN."""
