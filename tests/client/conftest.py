"""Fixtures for clusters of three nodes whose histories are checked."""

from tests.helpers.fixtures.three_nodes import chronicle, cluster, group, server

__all__ = ["chronicle", "cluster", "group", "server"]
