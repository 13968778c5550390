"""Run each recipe in simulated clusters: `python -m tests.recipes.simulation 2000 [FILE]` runs this many on all cores.

Four processes use one recipe through real clients, under every fault of the cluster. They are also stopped, cut off and
killed themselves, and their calls are interrupted or blocked. The recipe's invariants (tests/recipes/invariants.py)
are checked after each step. In the end every process must be served.
"""

import logging
import sys
from collections import Counter
from functools import partial

from msgspec.structs import replace

from redpaxos.client import Client
from redpaxos.errors import RedpaxosError, RejectedError
from redpaxos.simulation.scenarios.plan import CLUSTER, NodePlan, Plan
from redpaxos.simulation.scenarios.swarm import draw_general
from tests.helpers.parts import Ended
from tests.recipes.invariants import RECIPES, Interrupt
from tests.simulation.library import USER, ClientSimulation
from tests.simulation.seeds import try_seeds
from tests.simulation.virtual_threads import Process

_USER_COUNT = 4
_DISTURBANCE_COUNTS = (0, 6, 12)
"""By the seed. Some runs have none, because an interrupted holder never comes to its late write."""
_PAUSE_SECONDS = 0.15


class RecipeSimulation(ClientSimulation):
    """A simulated run of one recipe."""

    def __init__(self, plan: Plan, recipe: str) -> None:
        # A session must last longer than a keep-alive takes on slow links.
        self.ttl = 0.6 + 30 * plan.calm_delay_seconds
        # The users get faults beyond those of the cluster, since little may be decided before the cluster's faults end.
        self.faults_until = plan.chaos_seconds + 4 * self.ttl
        super().__init__(replace(plan, calm_seconds=plan.calm_seconds + 30 * self.ttl))
        self.chance = self.world.stream("recipe")
        self.recipe = RECIPES[recipe](self)
        self.users: list[User] = []
        self.world.step = partial(self._step_and_check, self.world.step)

    @property
    def has_faults(self) -> bool:
        return self.world.now < self.faults_until

    def add_user(self) -> None:
        self.users.append(User(self, f"{USER}{len(self.users)}"))

    def _step_and_check(self, step) -> None:
        step()
        self.recipe.check()

    def _begin(self) -> None:
        super()._begin()
        for _ in range(_USER_COUNT):
            self.add_user()
            self.world.at(
                self.chance.uniform(1.5 * self.ttl, self.faults_until),
                lambda: self.chance.choice(self.users).inject_fault(),
            )
        for _ in range(_DISTURBANCE_COUNTS[self.plan.seed % len(_DISTURBANCE_COUNTS)]):
            self.world.at(self.chance.uniform(0.0, self.faults_until), lambda: self.chance.choice(self.users).disturb())

    def judge(self) -> None:
        """Leave linearizability to tests/simulation/library.py, whose clients record their answers."""

    def _has_progressed(self) -> bool:
        return all(user.is_served or user.is_dead for user in self.users) and super()._has_progressed()

    def _missing_progress(self) -> str:
        return (
            f"{super()._missing_progress()}; not served: "
            f"{[user.name for user in self.users if not (user.is_served or user.is_dead)]}"
        )


class User:
    """A process that uses the recipe again and again."""

    def __init__(self, simulation: RecipeSimulation, name: str) -> None:
        self.name = name
        self.is_served = self.is_dead = False
        # The time since which the process was not stopped.
        self.runs_since = 0.0
        self.process = Process(simulation.threads)
        self._simulation, self._world = simulation, simulation.world
        self._endpoint = simulation.network.endpoint(name)
        self._cut_off_until = 0.0
        subscribe, publish = self._endpoint.subscribe, self._endpoint.publish
        self._endpoint.subscribe = lambda channel, deliver: subscribe(
            channel, partial(self._carry, partial(self._deliver, deliver))
        )
        self._endpoint.publish = partial(self._carry, publish)
        self._is_using = False
        self.process.run(self._start)

    def _start(self) -> None:
        self._thread = self._simulation.threads.start(self._run)

    def _run(self) -> None:
        simulation = self._simulation
        with Client(self._endpoint, CLUSTER, secret=simulation.plan.secret, timeout=3 * simulation.ttl) as self.client:
            while True:
                is_calm = not simulation.has_faults
                try:
                    self._is_using = True
                    self.is_served |= bool(simulation.recipe.use(self)) and is_calm
                except RejectedError:
                    raise
                except (RedpaxosError, Interrupt) as error:
                    self._world.note(self.name, repr(error))
                self._is_using = False
                simulation.threads.sleep(simulation.chance.expovariate(1 / _PAUSE_SECONDS))

    def _carry(self, to, *frame) -> None:
        if self._world.now >= self._cut_off_until:
            to(*frame)

    def _deliver(self, deliver, *frame) -> None:
        self.process.run(partial(deliver, *frame))

    def inject_fault(self, fault: str = "") -> None:
        """Suffer this fault for twice the time to live, or a random fault for up to that time."""
        faults, chance = (
            {"stopped": self._stop, "cut off": self._cut_off, "killed": self._kill},
            self._simulation.chance,
        )
        fault, ttl_count = (fault, 2.0) if fault else (chance.choice(list(faults)), chance.choice((0.5, 1.0, 2.0)))
        if not self.process.is_stopped:
            self._world.fired[f"client {fault}"] += 1
            self._world.note(self.name, fault)
            faults[fault](ttl_count * self._simulation.ttl)

    def disturb(self) -> None:
        """Interrupt the caller, or block it while its client keeps running."""
        seconds = self._simulation.chance.choice((0, 0, 0, 0.5, 3)) * self._simulation.ttl

        def handle() -> None:
            self._world.fired["client stood" if seconds else "client interrupted"] += 1
            self._world.note(self.name, f"stands for {seconds} s" if seconds else "is interrupted")
            if seconds:
                self.runs_since = max(self.runs_since, self._world.now + seconds)
                self._simulation.threads.sleep(seconds)
            elif self._is_using:
                raise Interrupt

        self._thread.signal(handle)

    def _stop(self, seconds: float) -> None:
        def resume() -> None:
            self.runs_since = max(self.runs_since, self._world.now)
            self.process.resume(self._simulation.chance)

        self.process.is_stopped = True
        self._world.after(seconds, resume)

    def _cut_off(self, seconds: float) -> None:
        self._cut_off_until = self._world.now + seconds

    def _kill(self, seconds: float) -> None:
        self.is_dead = self.process.is_stopped = True
        self._endpoint.close()
        self._simulation.add_user()


def plain_plan(seed: int) -> Plan:
    """Return a plan with one fault-free node, in which only the users have faults. It runs fastest."""
    return Plan(seed, (NodePlan("n1"),), ("n1",), chaos_seconds=0.2, core=("n1",), is_admitted=True)


def run(seed: int):
    """Run the cluster and the faults of this seed, with the recipe whose turn it is."""
    return RecipeSimulation(draw_general(seed), recipe_of(seed)).run()


def recipe_of(seed: int) -> str:
    return list(RECIPES)[seed % len(RECIPES)]


def try_some(first: int, end: int) -> Ended:
    """Run the seeds from `first` up to `end`."""
    logging.disable()
    found, counts = [], Counter()
    for seed in range(first, end):
        result = run(seed)
        counts.update(
            {what: count for what, count in result.fired.items() if what.startswith("client ")}, steps=result.step_count
        )
        if result.violation is not None:
            found.append(f"{recipe_of(seed)}: {result.report()}")
    return Ended(
        "\n".join([f"{end - first} clusters, {len(found)} violations, {dict(sorted(counts.items()))}", *found]),
        is_wrong=bool(found),
    )


if __name__ == "__main__":
    sys.exit(try_seeds(try_some))
