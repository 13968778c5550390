"""Profiles: `fast` by default, `ci` derandomized, `thorough` for a night (with `--timeout=0`); choose with
REDPAXOS_HYPOTHESIS. REDPAXOS_EXAMPLES makes `thorough` shorter or longer.

`explicit` runs only the examples that are written out. The coverage has to hold with it, or it would depend on luck.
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
