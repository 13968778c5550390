"""Fixtures for the command line, in an environment without REDPAXOS_ variables."""

from tests.cli.shops import shop, shop_client
from tests.helpers.fixtures.command_line import _no_variables, chronicle, cluster, redpaxos, start_node

__all__ = ["_no_variables", "chronicle", "cluster", "redpaxos", "shop", "shop_client", "start_node"]
