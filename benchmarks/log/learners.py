"""`python -m benchmarks learners`: the CPU time of a learner process that feeds an actor, for each way to do so."""

import tempfile
from contextlib import ExitStack, closing
from pathlib import Path
from statistics import median

from benchmarks.log.base import Load
from benchmarks.log.redpaxos_log import SubscribedLog
from benchmarks.report import markdown
from benchmarks.systems.checkout import THIS_CHECKOUT

_BASELINE = "subscribe()"
_CLASSES = {_BASELINE: "SubscribedLearner", "consume()": "ConsumingLearner", "consume(batch=100)": "BatchLearner"}
_LOAD = Load(request_count=1000, has_streams=True)


def learners_table(round_count: int, entry_count: int) -> str:
    """Publish that many entries to each learner in interleaved rounds, and return the table of results."""
    microseconds: dict[str, list[float]] = {name: [] for name in _CLASSES}
    with ExitStack() as stack:
        logs = {}
        for name, kind in _CLASSES.items():
            directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            logs[name] = stack.enter_context(closing(SubscribedLog(directory / kind, THIS_CHECKOUT, kind)))
            logs[name].open()
            logs[name].append(_LOAD, lambda sent: sent < _LOAD.request_count)  # A warm-up.
        for _ in range(round_count):
            for name, log in logs.items():
                before = log.learner_cpu_seconds()
                count = log.append(_LOAD, lambda sent: sent < entry_count)
                microseconds[name].append(1e6 * (log.learner_cpu_seconds() - before) / count)
    rows = []
    for name, own in microseconds.items():
        ratios = [each / baseline for each, baseline in zip(own, microseconds[_BASELINE], strict=True)]
        rows.append([name, f"{median(own):.0f}", f"{median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"])
    return markdown(["learner", "µs of CPU for each entry", f"× {_BASELINE}"], rows)
