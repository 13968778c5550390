"""The slow tests that CI leaves to `make prove`, which always runs all of them.

CI would otherwise exceed its time limit. Most repeat a search that CI runs with other seeds, layouts or faults.
"""

import re

# For each file in tests/, a pattern that is found in the names of those tests and in no other.
_DEFERRED = {
    "cluster/test_disk_space.py": r"shrinks_the_file\[1]",
    "cluster/test_trimmed_streams.py": r"outnumber_the_kept_entries\[nodes]",
    "machine/test_class_deployments.py": r"three_versions_are_deployed",
    "node/test_full_disks.py": r"fills_again",
    "simulation/test_damage.py": r"random_damage_breaks_no_invariant\[0]",
    "simulation/test_exhaustive.py": r"a_log_with_any_leader",
    "simulation/test_expiring_keys.py": r"not_preserved_is_found",
    "simulation/test_full_disks.py": r"fill_and_empty\[[23]0]",
    "simulation/test_handovers.py": r"doubtful_copies\[None",
    "simulation/test_layouts.py": r"wrongly_counted_is_found\[(a replica that lacks|status counts)",
    "simulation/test_link_graphs.py": r"graphs_of_five_nodes\[[123]]",
    "simulation/test_whole_clusters.py": r"the_core_progresses\[walk-50]|a_stopped_campaign_in_one_process",
    "storage/test_crashes.py": r"detected_or_harmless\[.*-211]",
    "task_queue/test_workers.py": r"a_freeze_and_a_kill\[(threads|gevent)]",
}


def is_deferred(test: str) -> bool:
    """Return whether CI leaves out the test with this id."""
    file, _, name = test.removeprefix("tests/").partition("::")
    return file in _DEFERRED and re.search(_DEFERRED[file], name) is not None
