"""Check the runners of replicated classes after each job: the invariant "whole change".

A *runner* executes the methods of a replicated class, and looks for changes only in the entries that a method accessed.
This checker compares the whole object. A change that the runner has missed would not be in the log, and would be lost
at the next failover.
"""

from msgspec.msgpack import decode

from redpaxos.classes.changes import decode_outcome
from redpaxos.classes.replicated import Answer, NoResult
from redpaxos.classes.runner import Runner, RunnerJob
from redpaxos.protocol.messages.local import JobDone
from redpaxos.simulation.checkers.facts import Fail, Group
from redpaxos.simulation.checkers.objects import first_difference


class RunnerChecker:
    """Compares each runner's object with its stored state, and records the runners' query results."""

    def __init__(self, log: Group, fail: Fail) -> None:
        self._log = log
        self._fail = fail

    def job_done(self, node: str, runner: Runner, job: RunnerJob, done: JobDone) -> None:
        """Check a runner that has just finished this job."""
        # A runner may process only the first reads of a job. The results are kept to check the client histories.
        for query, answer in zip(job.reads, done.answers, strict=False):
            self._log.runner_answers.setdefault((done.machine, job.version, query), set()).add(answer)
        if field := runner.field_that_differs():
            self._fail(
                "whole change",
                f"field {field!r} of {done.machine!r} on {node} differs from a replay of the log: "
                "a method has changed it in a way that the node does not notice",
            )

    def reloaded(self, runner: Runner, former: object, outcome: bytes) -> None:
        """Compare the object after a call with its reloaded version. `former` is None if the call was undone."""
        if runner.problem:
            self._fail("whole change", f"the object cannot be reloaded: {runner.problem}")
        elif reason := _why_not_stored(outcome):
            self._fail("whole change", f"a call was rejected: {reason}")
        elif former is not None:
            self._compare(former, runner.instance)

    def _compare(self, former: object, reloaded: object) -> None:
        if difference := first_difference(former, reloaded):
            self._fail("whole change", f"a restart would change {difference}")


def _why_not_stored(outcome: bytes) -> str:
    """Return why a call's change could not be stored.

    Return "" if the change was stored, or if the call was rejected for another reason.
    """
    result = decode_outcome(outcome).result
    answer = decode(result, type=Answer) if isinstance(result, bytes) else None
    if not isinstance(answer, NoResult) or answer.has_run:
        return ""
    return answer.reason if answer.reason.endswith("the call was undone") else ""
