"""The names of the gateway's keys in the store. These keys persist in users' clusters, so the names must not change.

redis/DB/NAME          a client's key, with the number of its database (contents.py describes the value)
redis/script/SHA1      the text of a script that was loaded, for a day after its last use
redis/cursor/REVISION  the name after which a SCAN resumes, for an hour
redis/cursor/          the same name if the quota is full; one transaction writes and deletes it
redis/message/CHANNEL  a message; one transaction writes and deletes it
"""

SCRIPTS = "redis/script/"
CURSORS = "redis/cursor/"
MESSAGES = "redis/message/"


def database_prefix(database: int) -> str:
    """Return the key prefix of a database."""
    return f"redis/{database}/"
