"""SQLite and PostgreSQL behind the interface of `sqlite3`, with a pause before each statement and commit."""

import os
import re
import shutil
import signal
import sqlite3
import subprocess
import tempfile
from contextlib import closing, contextmanager

from tests.helpers.inbox import wait_until
from tests.helpers.needs import find_postgresql


@contextmanager
def postgresql_server(*, syncs=False, port=None):
    """Run a server that listens on a Unix socket, and on 127.0.0.1 if it has a port. Yield the socket's directory."""
    programs = find_postgresql()
    with tempfile.TemporaryDirectory() as directory:
        options = {"cwd": directory}
        if os.geteuid() == 0:  # PostgreSQL does not run as root.
            shutil.chown(directory, "nobody")
            options["user"] = "nobody"
        initdb = [programs / "initdb", "--no-sync", "--no-locale", "-EUTF8", "-Atrust", "-Upostgres", "data"]
        subprocess.run(initdb, check=True, stdout=subprocess.DEVNULL, **options)
        where = ["-p", str(port)] if port else []
        host = "127.0.0.1" if port else ""
        command = [programs / "postgres", "-D", "data", f"--fsync={syncs}", "-h", host, "-k", directory, *where]
        probe = [programs / "pg_isready", "-q", "-h", directory, "-Upostgres", *where]
        with subprocess.Popen(command, **options) as server:
            try:
                wait_until(lambda: subprocess.run(probe, check=False).returncode == 0, "PostgreSQL starts", 60)
                yield directory
            finally:
                server.send_signal(signal.SIGINT)


class Database:
    def __init__(self, location):
        self.location = location
        self.admin = self.open()

    def reset(self, schema=""):
        for (table,) in self.rows(self.TABLES):
            self.admin.execute(f"DROP TABLE {table}")
        for statement in statements(schema):
            self.admin.execute(statement)

    def rows(self, query):
        return self.admin.execute(query).fetchall()

    @contextmanager
    def connect(self, copy):
        with closing(self.open()) as connection:
            yield PausingConnection(self, connection, copy)


class SQLite(Database):
    TABLES = "SELECT name FROM sqlite_master WHERE type = 'table'"

    def open(self):
        connection = sqlite3.connect(self.location, isolation_level=None, timeout=0)
        connection.execute("PRAGMA synchronous = OFF")
        return connection

    def execute(self, connection, copy, statement, parameters):
        try:
            return connection.execute(statement, parameters)
        except sqlite3.OperationalError as error:
            if error.sqlite_errorcode != sqlite3.SQLITE_BUSY:
                raise
        copy.pause(is_busy=True)  # In place of SQLite's busy timeout.
        return self.execute(connection, copy, statement, parameters)


class PostgreSQL(Database):
    TABLES = "SELECT tablename FROM pg_tables WHERE schemaname = 'public'"

    def open(self):
        import psycopg  # It needs PostgreSQL's client library.

        return psycopg.connect(host=self.location, user="postgres", dbname="postgres", autocommit=True)

    def execute(self, connection, copy, statement, parameters):
        blockers = f"SELECT unnest(pg_blocking_pids({connection.info.backend_pid}))"
        copy.is_blocked = lambda: bool(self.rows(blockers))
        return connection.execute(re.sub(r":(\w+)", r"%(\1)s", statement).replace("?", "%s"), parameters)


class PausingConnection:
    def __init__(self, database, connection, copy):
        self._database = database
        self._connection = connection
        self._copy = copy

    def execute(self, statement, parameters=()):
        self._copy.pause()
        return self._database.execute(self._connection, self._copy, statement, parameters)

    def __enter__(self):
        self._connection.execute("BEGIN")

    def __exit__(self, kind, *_):
        self.execute("ROLLBACK" if kind else "COMMIT")


def statements(script):
    return [statement.strip() for statement in re.sub(r"--.*", "", script).split(";") if statement.strip()]
