"""`python -m tests.verification.prove.properties 500 FILE SEED`: runs each hypothesis test with this many examples.

A test that sets its own number keeps it. After an interruption, it resumes with the tests that are not listed in FILE.
"""

import sys
from pathlib import Path

from tests.verification.prove.long_tests import run_tests

if __name__ == "__main__":
    example_count, kept, seed, *tests = sys.argv[1:]
    variables = {"REDPAXOS_HYPOTHESIS": "thorough", "REDPAXOS_EXAMPLES": example_count}
    sys.exit(run_tests("hypothesis and not prove", Path(kept), int(seed), tests, **variables))
