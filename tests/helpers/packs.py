"""Values that a leader packs, and a search that finds them in bytes or files although they are compressed."""

import re
import sqlite3
import tempfile
from compression import zstd
from contextlib import closing, suppress
from pathlib import Path

from redpaxos.protocol.values import Append, Part

_FRAME_START = re.compile(re.escape(b"\x28\xb5\x2f\xfd"))
# No pack in a test is larger.
_FRAME_BYTES = 256 * 1024


def order(number):
    """Return a JSON text that compresses well."""
    return b'"order %d %b"' % (number, b"with a long description, " * 20)


def orders(count):
    """Return appends of such texts to ten streams."""
    return [Append(f"id{each}", (order(each),), parts=(Part(f"customer/{each % 10}", 1),)) for each in range(count)]


def burst(word, count=200):
    """Return enough values with this word that a leader packs them."""
    return [f"{word} order {number} of a burst, for a customer with a long name" for number in range(count)]


def unpacked_text(content):
    """Return the content of every zstd frame in these bytes, wherever it begins."""
    parts = []
    for start in _FRAME_START.finditer(content):
        with suppress(zstd.ZstdError):
            parts.append(zstd.ZstdDecompressor().decompress(content[start.start() : start.start() + _FRAME_BYTES]))
    return b"\n".join(parts)


def _rows_of(content):
    """Return the values in a database, in which SQLite's pages and the store's pieces no longer cut a frame."""
    parts = []
    with tempfile.TemporaryDirectory() as folder:
        (copy := Path(folder, "copy")).write_bytes(content)
        with closing(sqlite3.connect(copy)) as database, suppress(sqlite3.Error):
            for (table,) in database.execute("SELECT name FROM sqlite_master WHERE type = 'table'").fetchall():
                rows = database.execute(f"SELECT * FROM {table}")
                parts += [column for row in rows for column in row if isinstance(column, bytes)]
    return b"".join(parts)


def with_unpacked(content):
    """Return these bytes, followed by the values in their packs."""
    return content + b"\n" + unpacked_text(content)


def _in_packs(content):
    """Return the values in a file's packs: those in the rows of a database, and those in any free space or journal."""
    rows = _rows_of(content) if content.startswith(b"SQLite format") else b""
    return unpacked_text(content) + b"\n" + unpacked_text(rows)


def file_with_unpacked(content):
    """Return all that someone who knows the format can read in a file with this content."""
    return content + b"\n" + _in_packs(content)


def packed_content(file):
    return _in_packs(file.read_bytes())


def readable_content(file):
    return file_with_unpacked(file.read_bytes())


def files_with(text, files, read=readable_content):
    """Return the files in which `read` finds this text. A running node may delete a file meanwhile."""
    found = []
    for file in files:
        with suppress(FileNotFoundError):
            if text in read(file):
                found.append(file)
    return found
