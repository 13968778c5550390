"""Resume producers with the same or other values. A producer may confirm only the values that the log has."""

from contextlib import suppress

from redpaxos.errors import IdUsedError
from redpaxos.rpc.producer_record import UnverifiedError
from tests.simulation.directed.running import ONE_NODE, DirectedSimulation, quiet_plan

PRODUCERS = "producers"


def resumed_producers(seed):
    """Producers append random bursts. After a trim, successors resend a part of their values, or change one."""
    return DirectedSimulation(quiet_plan(seed, ONE_NODE), _produce).run()


def _produce(run, client):
    for name in "abcdef":
        values = list(range(run.rng.randint(3, 12)))
        with client.producer(id=name, stream=name) as producer:
            # A producer that is still claiming its id would put all values in one batch.
            producer.send(values[0])
            producer.flush()
            futures = _send(run, producer, values[1:])
            producer.flush()
            _check_confirmed(run, name, values, futures)
        client.trim(client.end_revision())
        run.sleep(1.0)
        if run.rng.random() < 0.5:
            del values[run.rng.randrange(2, len(values)) :]
        if run.rng.random() < 0.5:
            values[run.rng.randrange(len(values))] = -1
        with suppress(IdUsedError, UnverifiedError):
            with client.producer(id=name, stream=name) as producer:
                futures = _send(run, producer, values)
            _check_confirmed(run, name, values, futures)


def _send(run, producer, values):
    futures = []
    for value in values:
        futures.append(producer.send(value))
        if run.rng.random() < 0.2:
            run.sleep(run.rng.uniform(0, 0.004))
    return futures


def _check_confirmed(run, stream, values, futures):
    stored = [int(entry.value) for entry in run.log.streams.get(stream, ())]
    if stored[: len(values)] != values:
        run.invariants.fail(PRODUCERS, f"a producer confirms {values}, but its stream has {stored}")
    if not all(future.done() for future in futures):
        run.invariants.fail(PRODUCERS, "a producer reports success while a value is pending")
