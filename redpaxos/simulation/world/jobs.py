"""Run the jobs of replicated classes on virtual time, in place of the threads of actors/class_threads.py.

A job runs at once, and the actor learns its outcome later. So leaders change, and slots are executed, while a job is
under way. A runner shares nothing with the actor, so the moment at which its methods run makes no difference.
"""

from functools import partial
from typing import cast

from redpaxos.actors.class_threads import ClassThreads
from redpaxos.actors.incoming.mailbox import LocalDelivery
from redpaxos.actors.timers import TimerSource
from redpaxos.actors.wiring import Wiring
from redpaxos.paxos.groups import LOG
from redpaxos.paxos.machines.runner import Runner, RunnerJob
from redpaxos.paxos.messages.local import JobDone, RunJob
from redpaxos.simulation.world.cluster import SimulatedCluster

# Each job draws one of these limits, and then a time below it. The longest may outlast an election.
_LONGEST_SECONDS = (0.0, 0.0, 0.0, 0.002, 0.002, 0.02, 0.02, 0.3)


class VirtualJobs(ClassThreads):
    """Stands in for the threads of one actor's classes."""

    def __init__(self, wiring: Wiring, cluster: SimulatedCluster) -> None:
        super().__init__(wiring.context.node, wiring.mailbox, start_thread=None)
        self._timers = cast(TimerSource, wiring.timers)
        self._cluster = cluster
        self._chance = cluster.world.stream(f"jobs {self._node} {wiring.context.incarnation}")

    def run(self, job: RunJob) -> None:
        """Run the job, show it to the checkers, and put its outcome into the mailbox after a random time."""
        done = job.work()
        # The work is a `partial`, and the checkers need two of its arguments: the runner, which holds the class's
        # object, and the runner's job.
        match cast("partial[JobDone]", job.work).args:
            case (_, Runner() as runner, RunnerJob() as runner_job):
                self._cluster.on_job_done(self._node, runner, runner_job, done)
            case _:
                # The conversion of an old state has no runner.
                pass
        seconds = self._chance.choice(_LONGEST_SECONDS) * self._chance.random()
        self._timers.after(seconds, partial(self._mailbox.put_local, LocalDelivery(LOG, done)))
