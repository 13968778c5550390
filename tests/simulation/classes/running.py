"""Run the cluster of one seed: deploy the versions of the class, and check the history at the end."""

from collections import Counter
from functools import partial

from msgspec.structs import replace

from redpaxos.classes.replicated import NoResult
from redpaxos.classes.wrapping import as_machine
from redpaxos.machines.class_port import OLD_STATE_ADVICE
from redpaxos.protocol.groups import LOG
from redpaxos.simulation.runs.simulation import Result, Simulation
from redpaxos.simulation.scenarios.plan import ClientPlan, Plan
from tests.helpers.parts import Ended
from tests.simulation.classes.books import DICE, FirstBook, SecondBook
from tests.simulation.classes.history import answer_to, has_raised, inconsistencies
from tests.simulation.classes.plans import BOOK, Deployment, call_of, draw, question_of

SITUATIONS = ("deployment", "old state converted", "stale change", "call raised", "call rejected", "receipt")
"""The situations that the runs must reach, as named in `Result.fired`."""


def _machines(version: type):
    return {BOOK: lambda: as_machine(BOOK, version())}


class ClassSimulation(Simulation):
    """A cluster whose nodes all keep the first version of the class until the state of an old log is converted."""

    def __init__(self, plan: Plan, deployments: list[Deployment]) -> None:
        super().__init__(plan, machines=_machines(SecondBook))
        DICE.seed(plan.seed)
        # For each node, its state machines before the latest deployment.
        self._previous_machines = {}
        for node in self.nodes.values():
            node.machines = tuple(_machines(FirstBook).items())
        for deployment in deployments:
            if deployment.at:
                self.world.at(deployment.at, partial(self._deploy, deployment))
            else:
                self._deploy(deployment)

    @property
    def _book(self):
        return self.invariants.group(LOG).reference.machines[BOOK]

    def may_deploy(self) -> bool:
        return self.plan.old_log is None or not self._book.takes_calls

    def _deploy(self, deployment: Deployment) -> None:
        if self.may_deploy():
            self._previous_machines[deployment.node] = self.nodes[deployment.node].machines
            self.nodes[deployment.node].machines = tuple(_machines(deployment.version).items())
            if deployment.version is not FirstBook:
                self.invariants.replicas.changed_nodes.add(deployment.node)
            self.world.note(deployment.node, f"gets {deployment.version.__name__}")
            self.world.fired["deployment"] += 1 if deployment.at else 0

    def _fail_node(self, node: str, error: BaseException) -> None:
        """Follow the advice of a node whose class was changed before it had executed the conversion.

        Such a node may stop, as documented. It must then run with its previous version, so a second failure counts.
        """
        is_changed = node in self.invariants.replicas.changed_nodes and node in self._previous_machines
        if is_changed and OLD_STATE_ADVICE in str(error):
            self.world.at(self.world.now, partial(self._revert_deployment, node))
        else:
            super()._fail_node(node, error)

    def _revert_deployment(self, node: str) -> None:
        if node in self._previous_machines:
            self.nodes[node].machines = self._previous_machines.pop(node)
            self.world.fired["deployment reverted"] += 1
            self.nodes[node].start()

    def _probe(self) -> ClientPlan:
        """Also require that the class answers a call and a read in the recovery phase."""
        probe = super()._probe()
        last = probe.requests[-1]
        call = replace(last, key=BOOK, id="probe-call", value=call_of("spoil", "probe-call", "a"))
        read = replace(last, verb="ask", key=BOOK, id="probe-totals", value=question_of("totals"))
        return replace(probe, requests=(*probe.requests, call, read))

    def judge(self) -> None:
        """Check the book of each history too. A cluster whose disks were wiped has two."""
        clients = (*self.clients, self.prober)
        for history in dict.fromkeys(client.invariants for client in clients):
            records = [one for client in clients if client.invariants is history for one in client.told]
            for inconsistency in inconsistencies(records, history.group(LOG).reference.machines[BOOK]):
                self.invariants.fail("told stays true", inconsistency)
        super().judge()
        self._count_situations()

    def _count_situations(self) -> None:
        fired = self.world.fired
        fired["old state converted"] += int(self.plan.old_log is not None and not self._book.takes_calls)
        fired["stale change"] += self.invariants.group(LOG).reference.stale_count
        calls = [one for client in self.clients for one in client.told if one.request.verb == "call"]
        fired["call raised"] += sum(map(has_raised, calls))
        fired["call rejected"] += sum(isinstance(answer_to(one), NoResult) for one in calls)
        fired["receipt"] += sum(isinstance(answer_to(one), tuple) for one in calls)


def run(seed: int) -> Result:
    return ClassSimulation(*draw(seed)).run()


def try_some(first: int, end: int) -> Ended:
    """Run the seeds from `first` up to `end`."""
    fired = Counter[str]()
    found = []
    for seed in range(first, end):
        result = run(seed)
        fired += result.fired
        if result.violation is not None:
            found.append(result.report())
    reached = ", ".join(f"{name}: {fired[name]}" for name in SITUATIONS)
    return Ended("\n".join([f"{reached}; {len(found)} violations", *found]), is_wrong=bool(found))
