"""Hide uvloop from every Python process that has this directory on its PYTHONPATH."""

import sys

sys.modules["uvloop"] = None
