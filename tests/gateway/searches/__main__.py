"""Search for faults of the gateway: `python -m tests.gateway.searches commands|kills|streams COUNT FILE SEED`."""

import tempfile
import traceback
from argparse import ArgumentParser
from functools import partial
from pathlib import Path

from redpaxos.testing import LocalCluster
from tests.gateway.gateways import ThreadGateway
from tests.gateway.searches.comparison import Comparison, DifferenceError
from tests.gateway.searches.histories import run_under_kills
from tests.gateway.searches.streams import check_stream
from tests.helpers.parts import Ended, parse_arguments, spans, work_off
from tests.helpers.servers import RedisServer


def compare_commands(seed: int, first: int, end: int) -> Ended:
    """Compare the replies to a range of commands with a real server's."""
    with (
        LocalCluster(transport="memory") as cluster,
        ThreadGateway(cluster.connect) as one,
        ThreadGateway(cluster.connect) as other,
        RedisServer() as server,
    ):
        comparison = Comparison([one, other], server, f"{seed} {first}")
        try:
            comparison.run(end - first)
        except DifferenceError as error:
            return Ended(str(error), is_wrong=True)
    return Ended(f"the replies agree, but for {comparison.excused.total()} stated differences")


def check_history(seed: int, first: int, end: int) -> Ended:
    """Check the clients' history across a range of kills."""
    with tempfile.TemporaryDirectory() as directory:
        crowd = run_under_kills(Path(directory), f"{seed} {first}", end - first)
    if contradictions := crowd.contradictions():
        return Ended("\n".join(contradictions), is_wrong=True)
    counts = ", ".join(f"{crowd.counts[outcome]:,} {outcome}" for outcome in ("done", "not done", "unknown", "closed"))
    return Ended(f"linearizable: {counts}")


def parse_streams(seed: int, first: int, end: int) -> Ended:
    """Parse these streams, and describe the first one that is parsed incorrectly."""
    for number in range(first, end):
        try:
            check_stream(f"{seed} {number}")
        except Exception:  # Any exception of the parser is a finding.
            return Ended(f"stream {number}: {traceback.format_exc()}", is_wrong=True)
    return Ended("each was taken as it should be")


# Each search with its part size.
_SEARCHES = {"commands": (compare_commands, 5_000), "kills": (check_history, 10), "streams": (parse_streams, 20_000)}

if __name__ == "__main__":
    parser = ArgumentParser(prog="python -m tests.gateway.searches", description=__doc__)
    parser.add_argument("search", choices=_SEARCHES)
    given = parse_arguments(parser, 10)
    search, part_count = _SEARCHES[given.search]
    parts = {
        f"seed {given.seed}, {given.search} {first:,} to {end - 1:,}": partial(search, given.seed, first, end)
        for first, end in spans(given.count, part_count)
    }
    raise SystemExit(work_off(parts, given.kept, in_turn=search is check_history) > 0)
