"""The names of the gateway's keys in the store. Users keep these keys, so the names never change.

redis/DB/NAME          a client's key, with the number of its database (contents.py describes the value)
redis/script/SHA1      the text of a script that was loaded, for a day after its last use
redis/cursor/REVISION  the name after which a SCAN resumes, for an hour
redis/cursor/          the same at the quota, which its transaction writes and removes again
redis/message/CHANNEL  a message, which its transaction writes and removes again
"""

SCRIPTS = "redis/script/"
CURSORS = "redis/cursor/"
MESSAGES = "redis/message/"


def database_prefix(database: int) -> str:
    """Return the key prefix of a database."""
    return f"redis/{database}/"
