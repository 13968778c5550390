"""Test your own state machine: replicate it in simulated clusters under all faults, and check everything.

paxos/machines/port.py has the requirements. The simulation finds replicas with different results, snapshots that
restore the wrong state, and responses that are not linearizable. A replicated class is reloaded from its stored form
after each call. This reveals changes that a restart would lose.

The error contains the seed and a diagram of the smallest failing run.
"""

from collections.abc import Callable, Iterable
from pathlib import Path
from random import Random
from typing import Any

from msgspec.structs import replace

from redpaxos.classes.replicated import Method
from redpaxos.classes.wrapping import as_machine
from redpaxos.machine import Proxy
from redpaxos.paxos.machines.port import Machine
from redpaxos.simulation.checkers.reference_replica import Machines
from redpaxos.simulation.runs.campaign import Totals, summarize
from redpaxos.simulation.runs.drawing import page, picture
from redpaxos.simulation.runs.minimize import Minimizer
from redpaxos.simulation.runs.rounds import draw_rounds
from redpaxos.simulation.runs.simulation import Result, run
from redpaxos.simulation.scenarios.plan import ROUNDS, WALK, Plan
from redpaxos.simulation.scenarios.swarm import draw_general
from redpaxos.simulation.scenarios.targeted.upgrades import upgraded
from redpaxos.simulation.scenarios.workloads import MachineWork, draw_machine_clients

MACHINE = "machine"
"""The name of the tested state machine in requests."""

Request = bytes | Callable[[Any], object]
"""A command or query; for a replicated class, a function such as `lambda account: account.deposit(5)`."""


class TrialError(AssertionError):
    """A simulation run violated an invariant. The message shows the smallest failing run found."""


class Simulate:
    """Test a state machine in simulated clusters. The `simulate` fixture is an instance.

    It also works without pytest::

        try:
            Simulate()(
                Counter, calls=[b"add"], questions=[b"total"], seeds=range(100)
            )
        except TrialError as error:
            print(error)
    """

    def __init__(self, directory: Path | None = None) -> None:
        # Where to write the page of a failing run; None for no page.
        self._directory = directory
        # How many runs may be used to shrink a failing one.
        self.shrink_count = 200

    def __call__(
        self,
        machine: Callable[[], object],
        calls: Iterable[Request],
        questions: Iterable[Request] = (),
        *,
        seeds: Iterable[int] = range(20),
        scheduler: str = WALK,
    ) -> Totals:
        """Replicate a state machine in one cluster for each seed.

        Clients pick random commands from `calls` and linearizable queries from `questions`.

        For a replicated class, each command or query is a function that calls one method of the class, such as
        `lambda account: account.deposit(5)`.

        Raises TrialError at the first seed with a violation, and ConfigurationError if the object is not a state
        machine.
        """
        # With this, pytest shows the line of the test instead of this one.
        __tracebackhide__ = True
        # Refuse an object that is not a state machine before any run.
        as_machine(MACHINE, machine())
        # An iterator yields its items only once, but every seed needs them.
        calls = tuple(calls)
        questions = tuple(questions)
        total = Totals()
        for seed in seeds:
            result = self.run(seed, machine, calls, questions, scheduler=scheduler)
            if result.violation is not None:
                raise TrialError(self._failure_report(result, _machines(machine)))
            total.add(summarize(seed, result))
        return total

    def run(
        self,
        seed: int,
        machine: Callable[[], object],
        calls: Iterable[Request],
        questions: Iterable[Request] = (),
        *,
        scheduler: str = WALK,
    ) -> Result:
        """Run one seed, and return the result even if it has a violation.

        `result.told` lists every request with its response.
        """
        plan = self.plan(
            seed,
            _encoded(machine, calls, is_read=False),
            _encoded(machine, questions, is_read=True),
            scheduler=scheduler,
        )
        return run(plan=plan, machines=_machines(machine))

    @staticmethod
    def plan(seed: int, calls: Iterable[bytes], questions: Iterable[bytes] = (), *, scheduler: str = WALK) -> Plan:
        """Draw the plan for this seed. All nodes run the current release, and the clients call the state machine."""
        work = MachineWork(MACHINE, tuple(calls), tuple(questions))
        if not work.calls:
            raise ValueError("calls is empty: pass at least one command")
        for body in (*work.calls, *work.questions):
            if not isinstance(body, bytes):
                raise TypeError(f"commands and questions must be bytes, found {body!r}")
        plan = draw_rounds(seed) if scheduler == ROUNDS else draw_general(seed)
        rng = Random(f"trial {seed}")
        clients = draw_machine_clients(rng, plan.chaos_seconds, plan.nodes, work)
        # `has_witnesses` asserts that the members can detect stale stores. That depended on the writes of the plan's
        # own clients, which are replaced here.
        return replace(
            upgraded(plan),
            clients=clients,
            has_witnesses=False,
            is_admitted=True,
            is_founded=True,
            reloads_classes=True,
        )

    def _failure_report(self, failing: Result, machines: Machines) -> str:
        """Return the violation, a sequence diagram of the smallest failing run, and the path of its HTML page."""
        small = Minimizer(failing, run_count=self.shrink_count, machines=machines).minimize()
        report = f"seed {failing.plan.seed}: {failing.violation}\n\n{picture(small)}"
        if self._directory is None:
            return report
        path = self._directory / f"seed-{failing.plan.seed}.html"
        path.write_text(page(small, machines))
        return f"{report}client history: {path}\n"


def _machines(make: Callable[[], object]) -> dict[str, Callable[[], Machine]]:
    return {MACHINE: lambda: as_machine(MACHINE, make())}


def _encoded(make: Callable[[], object], requests: Iterable[Request], *, is_read: bool) -> list[bytes]:
    """Encode the requests as bytes. A function is called with a proxy that only encodes its method calls.

    Raises ValueError if a read method is among the commands, or a write method among the queries.
    """
    bodies: list[bytes] = []

    def record(method: Method, body: bytes) -> None:
        if method.is_read != is_read:
            raise ValueError(f"{method.name}() belongs in {'questions' if method.is_read else 'calls'}")
        bodies.append(body)

    for request in requests:
        if callable(request):
            request(Proxy(type(make()), record))
        else:
            bodies.append(request)
    return bodies
