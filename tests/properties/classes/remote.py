"""Run comparisons in a process of an earlier release."""

import subprocess
import sys
from pathlib import Path

from msgspec.msgpack import decode, encode

from redpaxos.paxos.storage.formats import RELEASE
from tests.properties.classes.comparing import Comparison, DifferenceError, NeedlessRejectionError, draw


def run_in(release, tasks):
    """Run each seed's steps on its saved comparison. Return each seed's new saved comparison or error name."""
    # The repository comes last in the path, so it supplies the tests but not the product.
    code = f"import sys; sys.path.append({str(Path(__file__).parents[3])!r}); from {__name__} import main; main()"
    request = encode((release.number, tasks))
    return decode(subprocess.check_output([*release.prefix, sys.executable, "-c", code], input=request))


def main():
    release, tasks = decode(sys.stdin.buffer.read())
    assert release == RELEASE
    outcomes = {}
    for seed, (steps, saved) in tasks.items():
        design, _ = draw(seed)
        try:
            outcomes[seed] = Comparison(design, release, saved).run(steps).save()
        except (DifferenceError, NeedlessRejectionError) as error:
            outcomes[seed] = type(error).__name__
    sys.stdout.buffer.write(encode(outcomes))
