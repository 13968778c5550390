"""Search the seeds from FIRST up to END, and print the first failures."""

import sys

import click

from redpaxos.protocol.store.formats import RELEASE
from tests.verification.properties.classes.comparing import draw, failure_of, report

seeds = range(*map(int, sys.argv[1:]))
failing = [seed for seed in seeds if failure_of(*draw(seed), RELEASE)]
for seed in failing[:5]:
    click.echo(report(seed, RELEASE) + "\n")
click.echo(f"{len(failing)} of {len(seeds)} seeds failed: {failing}")
sys.exit(bool(failing))
