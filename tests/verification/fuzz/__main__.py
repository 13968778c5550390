"""Send damaged frames and JSON to nodes and clients: `python -m tests.verification.fuzz 10000000 FILE SEED`."""

from argparse import ArgumentParser
from functools import partial

from tests.helpers.parts import Ended, parse_arguments, spans, work_off
from tests.verification.fuzz.campaign import BLOCK_COUNT, run

_CASES_PER_PART = 40 * BLOCK_COUNT


def run_cases(seed: int, first: int, end: int) -> Ended:
    """Run these fuzz cases, and describe the first failure."""
    finding = run(end, seed, first).finding
    if finding is None:
        return Ended("each was taken as it should be")
    place = f"shot {finding.number} at the {finding.target} on {finding.channel}, {finding.way}"
    return Ended(
        f"{place}: {finding.wrong}\npayload: {finding.payload_hex}\nshrunk: {finding.shrunk_hex}", is_wrong=True
    )


if __name__ == "__main__":
    given = parse_arguments(ArgumentParser(prog="python -m tests.verification.fuzz", description=__doc__), 100_000)
    parts = {
        f"seed {given.seed}, shots {first:,} to {end - 1:,}": partial(run_cases, given.seed, first, end)
        for first, end in spans(given.count, _CASES_PER_PART)
    }
    raise SystemExit(work_off(parts, given.kept) > 0)
