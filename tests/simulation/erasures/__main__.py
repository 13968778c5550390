"""Run as many seeds as the command line says."""

import logging
import sys

from tests.simulation.erasures.running import try_some
from tests.simulation.seeds import try_seeds

if __name__ == "__main__":
    logging.disable(logging.WARNING)
    sys.exit(try_seeds(try_some))
