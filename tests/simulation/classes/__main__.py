"""Run many seeds. A run that was stopped continues from its file."""

import sys

from tests.simulation.classes.running import try_some
from tests.simulation.seeds import try_seeds

if __name__ == "__main__":
    sys.exit(try_seeds(try_some))
