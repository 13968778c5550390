"""Test how a URL becomes a transport: the first attempt to connect, and when redis-py is imported."""

import errno
import gc
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from redpaxos.transport.base import TransportDownError
from redpaxos.transport.open import open_transport
from redpaxos.transport.redis.login import connect
from redpaxos.transport.redis.polled import PolledTransport
from redpaxos.transport.redis.urls import parse_url


def test_redis_py_is_not_imported_before_it_is_needed():
    program = "import sys, redpaxos.transport.memory, redpaxos.transport.open; sys.exit('redis' in sys.modules)"
    subprocess.run([sys.executable, "-c", program], check=True, cwd=Path(__file__).parents[2])


def test_a_programming_error_is_raised_and_not_retried(monkeypatch):
    monkeypatch.setattr("redpaxos.transport.redis.dialer.Link", None)
    with pytest.raises(TypeError, match="not callable"):
        open_transport("redis://127.0.0.1:1")
    transport = PolledTransport([parse_url("redis://127.0.0.1:1")])
    with pytest.raises(TypeError, match="not callable"):
        transport.subscribe("x", print)
    transport.free()


def test_too_few_file_descriptors_are_named(monkeypatch):
    def refuse(*arguments):
        raise OSError(errno.EMFILE, "Too many open files")

    monkeypatch.setattr(socket, "socket", refuse)
    with pytest.raises(TransportDownError, match=r"Too many open files; .*, ulimit -n"):
        connect(parse_url("redis://127.0.0.1:1"))


def parsers():
    """Return all parsers of redis-py in memory, also those of closed connections."""
    return [
        one
        for one in gc.get_objects()
        if type(one).__name__.endswith("Parser") and type(one).__module__.startswith("redis.")
    ]


@pytest.mark.slow
def test_failed_connections_leave_no_buffers_for_the_garbage_collector():
    address = parse_url("redis://127.0.0.1:1")
    gc.collect()
    gc.disable()
    try:
        # Other tests have connections of their own.
        others = parsers()
        for _ in range(5):
            with pytest.raises(TransportDownError):
                connect(address)
        # Some releases of redis-py leave the empty parsers themselves behind.
        assert [
            vars(parser)
            for parser in parsers()
            if all(parser is not other for other in others) and any(vars(parser).values())
        ] == []
    finally:
        gc.enable()
