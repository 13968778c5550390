"""Fixtures for clusters of three nodes whose histories are checked, and for jobs and schedulers."""

from tests.helpers.fixtures.jobs import client, exceed_quota, fleet, hub
from tests.helpers.fixtures.three_nodes import chronicle, cluster, group, server

__all__ = ["chronicle", "client", "cluster", "exceed_quota", "fleet", "group", "hub", "server"]
