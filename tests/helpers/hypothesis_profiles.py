"""Hypothesis profiles, selected with REDPAXOS_HYPOTHESIS.

`fast` is the default, `ci` is derandomized, and `thorough` is for overnight runs (with `--timeout=0`).
REDPAXOS_EXAMPLES sets the length of `thorough`. `explicit` runs only the explicit examples. The coverage target must be
met with it, so that coverage does not depend on luck.
"""

import os

from hypothesis import HealthCheck, Phase, settings

_SLOW = [HealthCheck.too_slow, HealthCheck.data_too_large]
_THOROUGH_COUNT = int(os.environ.get("REDPAXOS_EXAMPLES") or 5000)

settings.register_profile("fast", max_examples=60, deadline=None, suppress_health_check=_SLOW)
settings.register_profile("ci", parent=settings.get_profile("fast"), derandomize=True, database=None)
settings.register_profile("thorough", max_examples=_THOROUGH_COUNT, deadline=None, suppress_health_check=_SLOW)
settings.register_profile("explicit", parent=settings.get_profile("fast"), phases=[Phase.explicit])
settings.load_profile(os.environ.get("REDPAXOS_HYPOTHESIS") or ("ci" if os.environ.get("CI") else "fast"))
