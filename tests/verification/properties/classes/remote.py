"""Run comparisons in a process of release 5."""

import subprocess
import sys
from pathlib import Path

from msgspec.msgpack import decode, encode

from redpaxos.paxos.storage.formats import RELEASE
from tests.verification.properties.classes.comparing import Comparison, DifferenceError, NeedlessRejectionError, draw

# The modules that the comparison imports, and their names in release 5.
_MOVED = {
    "redpaxos.classes.replicated": "redpaxos.paxos.machines.replicated",
    "redpaxos.classes.runner": "redpaxos.paxos.machines.runner",
    "redpaxos.classes.wrapping": "redpaxos.paxos.machines.port",
    "redpaxos.paxos.storage.formats": "redpaxos.paxos.storage.releases",
}
# The repository comes last in the path, so it supplies the tests but not the product.
_PROGRAM = f"""
import importlib, sys
sys.path.append({str(Path(__file__).parents[4])!r})
sys.modules.update({{new: importlib.import_module(old) for new, old in {_MOVED!r}.items()}})
wrapping = sys.modules['redpaxos.classes.wrapping']
wrapping.as_machine = wrapping.checked
importlib.import_module({__name__!r}).main()
"""


def run_in(release, tasks):
    """Run each seed's steps on its saved comparison. Return each seed's new saved comparison or error name."""

    request = encode((release.number, tasks))
    return decode(subprocess.check_output([*release.prefix, sys.executable, "-c", _PROGRAM], input=request))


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
