"""`redpaxos once`: maintain the stored results of jobs that run once."""

import click

from redpaxos.cli.commands import client_options
from redpaxos.cli.options import Cluster, Seconds, Text
from redpaxos.cli.output import print_result
from redpaxos.cli.repeated import CheckedCommand


@click.group()
def once() -> None:
    """Prune the stored results of @once and OnceTask jobs."""


@once.command(cls=CheckedCommand)
@click.argument("prefix", type=Text(), default="")
@click.option(
    "--older-than",
    type=Seconds(may_be_zero=True, is_capped=False),
    required=True,
    help="Delete the results of jobs that finished at least this long ago, such as 30d.",
)
@click.option("--undated", is_flag=True, help="Also delete results stored by 0.5.0 or earlier, whatever their age.")
@click.option("--dry-run", is_flag=True, help="Only count what would be deleted.")
@client_options()
def prune(
    *, prefix: str, older_than: float, undated: bool, dry_run: bool, cluster: Cluster, timeout: float, as_json: bool
) -> None:
    """Delete old results, of all jobs or of those under PREFIX.

    A job whose result is deleted runs again if it is called again. A job that is running, or whose worker died, is
    never pruned. PREFIX is the start of the job's key, without `once/`.

    Works at the quota, and is safe to interrupt and repeat. --timeout applies to each request. With -o json, prints
    the fields pruned_count, pruned_bytes, recent_count, undated_count, unfinished_count and dry_run.

    \b
    Example:
      redpaxos once prune invoice/ --older-than 30d --dry-run
    """
    from dataclasses import asdict

    from redpaxos.admin.quota import size_text
    from redpaxos.once import pruning

    with cluster.connect() as client:
        result = pruning.prune(
            client, older_than=older_than, prefix=prefix, undated=undated, dry_run=dry_run, timeout=timeout
        )
    verb = "would prune" if dry_run else "pruned"
    text = (
        f"{verb} {result.pruned_count:,} ({size_text(result.pruned_bytes)}) under once/{prefix}; kept "
        f"{result.recent_count:,} recent, {result.undated_count:,} undated, {result.unfinished_count:,} unfinished"
    )
    print_result(asdict(result) | {"dry_run": dry_run}, text, as_json=as_json)
