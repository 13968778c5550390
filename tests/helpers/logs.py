"""Select the log records that a test means.

`caplog` holds the records of every thread, including those of nodes, their monitors and the clients of earlier tests.
"""

import logging
import threading

import pytest


def records_of(caplog: pytest.LogCaptureFixture, *loggers: str) -> list[logging.LogRecord]:
    """Return the records of these loggers and their children."""
    prefixes = tuple(f"{name}." for name in loggers)
    return [record for record in caplog.records if f"{record.name}.".startswith(prefixes)]


def own_records(caplog: pytest.LogCaptureFixture) -> list[logging.LogRecord]:
    """Return the records that the calling thread has logged."""
    return [record for record in caplog.records if record.thread == threading.get_ident()]


def own_messages(caplog: pytest.LogCaptureFixture) -> list[str]:
    """Return the messages that the calling thread has logged."""
    return [record.getMessage() for record in own_records(caplog)]


def messages_from(caplog: pytest.LogCaptureFixture, module: str) -> list[str]:
    """Return the messages that the module with this file name, without its suffix, has logged on any thread."""
    return [record.getMessage() for record in caplog.records if record.module == module]
