"""`python -m tests.prove.properties 500 FILE SEED`: run the tests with hypothesis on so many examples each.

A test that sets its own number keeps it. Stopped, it goes on with the tests that FILE does not name.
"""

import sys
from pathlib import Path

from tests.prove.long_tests import run_tests

if __name__ == "__main__":
    example_count, kept, seed, *tests = sys.argv[1:]
    variables = {"REDPAXOS_HYPOTHESIS": "thorough", "REDPAXOS_EXAMPLES": example_count}
    sys.exit(run_tests("hypothesis and not prove", Path(kept), int(seed), tests, **variables))
