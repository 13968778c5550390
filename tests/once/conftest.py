"""Fixtures for jobs and schedulers."""

from tests.helpers.fixtures.jobs import client, exceed_quota, fleet, hub

__all__ = ["client", "exceed_quota", "fleet", "hub"]
