"""A replicated class with its stored state and a runner, as on a single node."""

from msgspec.msgpack import decode

from redpaxos.classes.replicated import Answer, methods_of
from redpaxos.classes.runner import Runner
from redpaxos.classes.wrapping import as_machine
from redpaxos.protocol.store.formats import RELEASE


def stored(kind, parts=()):
    """Return the machine of a class, restored from these parts."""
    machine = as_machine("mine", kind())
    machine.turn_to(RELEASE)
    machine.restore(parts)
    return machine


class Host:
    """Runs one version of a class on a stored state, which other hosts may share."""

    def __init__(self, kind, machine=None):
        self.kind = kind
        self.machine = machine or stored(kind)
        self.runner = Runner(as_machine("mine", kind()).blueprint)
        self.last_change = b""

    def change(self, name, *args):
        """Run a call, and return the content of its change without applying it."""
        command = methods_of(self.kind)[name].encode(*args)
        _, (self.last_change,) = self.runner.run(self.machine.job_for(self.runner.version, [], [command]))
        return self.last_change

    def call(self, name, *args):
        return self._decoded(name, self.machine.apply(self.change(name, *args)))

    def read(self, name, *args):
        question = methods_of(self.kind)[name].encode(*args)
        (answer,), _ = self.runner.run(self.machine.job_for(self.runner.version, [question], []))
        return self._decoded(name, answer)

    def restarted(self, kind=None):
        """Return a host that has only a snapshot of this one's state."""
        machine = stored(kind or self.kind, self.machine.snapshot())
        assert machine.digest() == self.machine.digest()
        return Host(kind or self.kind, machine)

    def _decoded(self, name, result):
        answer = decode(result, type=Answer) if isinstance(result, bytes) else result
        return methods_of(self.kind)[name].result.decode(answer) if isinstance(answer, bytes) else answer
