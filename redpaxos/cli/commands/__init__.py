"""The commands, one module per command group, and the options shared by client commands.

actor     runs one Pykka actor
node      runs a node
gateway/  runs a gateway for Redis clients, and hashes their passwords
propose   `propose` and `decide`
consumer  runs a command for each entry of the log, and manages named consumers
decree    lists and forgets decrees
log       prints, follows and trims the log
delayed   `log delayed`, `log cancel`, and the options of a delayed proposal
erase     `log erase`
wipe      `log wipe`
streams   `log streams` and `log import`
kv        the key-value store
lock      runs a command under a lock, and lists locks
elect     campaigns in a leader election, or prints the leader
member    lists and changes the members; `lead` transfers leadership
quota     shows and changes the size limit of the state
once      prunes the stored results of jobs
status    prints the nodes' status reports
health    checks the cluster's health; `doctor` tests its Redis; `report` is for bug reports
backup    `backup` and `restore`
show      `demo` shows three nodes that lose their leader; `trace` prints Paxos messages
sim       runs simulated clusters
"""

from collections.abc import Callable
from typing import Any

import click

from redpaxos.cli.options import Text, output_option, timeout_option, with_client_log, with_cluster

node_option = click.option(
    "--node", type=Text(), default="", metavar="NAME", help="Read from this node.  [default: any node]"
)


def client_options[Command: Callable[..., Any]](timeout: float = 10.0) -> Callable[[Command], Command]:
    """Add the options that the command gets as `cluster`, `timeout` and `as_json`, and --log-level."""
    return lambda command: with_cluster(timeout_option(timeout)(output_option(with_client_log(command))))
