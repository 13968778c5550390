"""`redpaxos log`: print the log, either the proposed values by revision or every slot with all its actions."""

from collections.abc import Callable, Iterator
from functools import partial
from typing import TYPE_CHECKING, TypeVar

import click

from redpaxos.cli.commands import client_options, node_option
from redpaxos.cli.exit_codes import say
from redpaxos.cli.options import Cluster, Position
from redpaxos.cli.output import print_entry, print_result
from redpaxos.errors import NotDoneError, OtherClusterError

if TYPE_CHECKING:
    from redpaxos.client import Client

T = TypeVar("T")

_TAIL_COUNT = 10


@click.group(short_help="Print or trim the log, which is the same on every node.")
def log() -> None:
    """Print the log: every chosen value once, in the same order on every node.

    `show` and `tail` print the values that were proposed, by revision. The log also contains recent writes to the
    key-value store, until they are truncated. Only `slots` prints those.
    """


@log.command()
@click.option(
    "--from",
    "from_revision",
    type=Position(),
    metavar="REVISION",
    help="First revision.  [default: the first that is kept]",
)
@node_option
@client_options()
def show(*, from_revision: int | None, node: str, cluster: Cluster, timeout: float, as_json: bool) -> None:
    """Print the proposed values up to the end of the log."""
    with cluster.connect() as client:
        first = from_revision or client.first_revision(node=node, timeout=timeout)
        # Revisions begin at 1. A later beginning that the user has not asked for needs an explanation.
        if first > (from_revision or 1):
            say(f"the log begins at revision {first}: earlier entries are trimmed")
        _print_log(client, first, node=node, follow=False, timeout=timeout, as_json=as_json)


@log.command(short_help="Print the end of the log, and then new values as they come.")
@click.option(
    "--from",
    "from_revision",
    type=Position(),
    metavar="REVISION",
    help=f"First revision.  [default: the last {_TAIL_COUNT}]",
)
@node_option
@client_options()
def tail(*, from_revision: int | None, node: str, cluster: Cluster, timeout: float, as_json: bool) -> None:
    """Print the end of the log, and then new values as they come, in order and exactly once.

    Runs until Ctrl-C. If the log has not reached REVISION yet, waits for it.
    """
    with cluster.connect() as client:
        first = from_revision or max(
            client.first_revision(node=node, timeout=timeout),
            client.end_revision(node=node, timeout=timeout) - _TAIL_COUNT,
        )
        _print_log(client, first, node=node, follow=True, timeout=timeout, as_json=as_json)


@log.command(short_help="Print every slot of the log, with the actions of sessions.")
@click.option(
    "--from",
    "from_slot",
    type=Position("slot", first=0),
    default=0,
    show_default=True,
    metavar="SLOT",
    help="First slot.",
)
@click.option("--follow", is_flag=True, help="Print new slots as they come, until Ctrl-C.")
@node_option
@client_options()
def slots(*, from_slot: int, follow: bool, node: str, cluster: Cluster, timeout: float, as_json: bool) -> None:
    """Print every slot of the log: all proposed values, and the actions of sessions that are not truncated yet.

    A slot can have several lines, one for each action. An operation that its client sent twice may appear twice, but
    was executed once.
    """
    from redpaxos.cli.slot_printer import SlotPrinter

    printer = SlotPrinter(from_slot, as_json=as_json)
    with cluster.connect() as client:
        if from_slot > 0:  # The first slot cannot lie beyond the end, so that needs no question.
            end = client.end_slot(node=node, timeout=timeout)
            if from_slot > end:
                where = f" on {node}" if node else ""
                say(f"the log ends before slot {end}{where}, so slot {from_slot} does not exist yet")
        read = partial(client.slots, follow=follow, node=node, timeout=timeout)
        found = patiently(read, from_slot, lambda logged: logged.slot) if follow else read(from_slot)
        for logged in found:
            printer.show(logged)


@log.command(short_help="Forget the oldest proposed values.")
@click.option("--before", type=Position(), required=True, metavar="REVISION", help="The first revision to keep.")
@client_options()
def trim(*, before: int, cluster: Cluster, timeout: float, as_json: bool) -> None:
    """Forget the proposed values below a revision, on every node and for good.

    Their ids still count as used until `kept_id_days` (30) days after they were proposed. A node reuses the disk space
    at once, and gives it back to the file system at its next start. To trim automatically, set kept_entry_count,
    kept_entry_days or kept_entry_bytes.
    """
    with cluster.connect() as client:
        first = client.trim(before, timeout=timeout)
    print_result({"first_revision": first}, f"the log begins at revision {first}", as_json=as_json)


def _print_log(client: "Client", from_revision: int, *, node: str, follow: bool, timeout: float, as_json: bool) -> None:
    """Print the entries from a revision on; with `follow`, also new ones as they come."""
    from redpaxos.paxos.groups import LOG

    if from_revision > 1:  # The first revision cannot lie beyond the end, so that needs no question.
        end = client.end_revision(node=node, timeout=timeout)
        if from_revision > end:
            where = f" on {node}" if node else ""
            say(f"the log ends at revision {end - 1}{where}, so revision {from_revision} does not exist yet")
    read = partial(client.entries, follow=follow, node=node, timeout=timeout)
    entries = patiently(read, from_revision, lambda entry: entry.revision) if follow else read(from_revision)
    for entry in entries:
        print_entry(LOG, entry, as_json=as_json)


def patiently(read: Callable[[int], Iterator[T]], first: int, place: Callable[[T], int]) -> Iterator[T]:
    """Yield everything that `read` finds from the position `first` on, for ever.

    While no node answers, say so once and try again. `place` gives an item's position, so that no item comes twice.
    """
    is_reported = False
    while True:
        try:
            for found in read(first):
                yield found
                first = place(found) + 1
                is_reported = False
        except OtherClusterError:
            raise  # Only another cluster of this name answers, and the position means nothing in its log.
        except NotDoneError as error:
            if not is_reported:
                say(f"{error}; trying again until a node answers")
            is_reported = True
