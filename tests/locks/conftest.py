"""Fixtures for tests that run with both the synchronous and the asyncio client."""

from tests.helpers.fixtures.both_clients import cable, cluster, connect, hub, loop, threads

__all__ = ["cable", "cluster", "connect", "hub", "loop", "threads"]
