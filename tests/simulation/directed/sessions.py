"""Let a leader that was frozen propose to end a session, which its client has meanwhile renewed at the successor."""

from tests.simulation.directed.running import FULL_NODES, PUBLISHER, DirectedSimulation, losing, quiet_plan

_TTL_SECONDS = 20.0


def expiry_by_a_deposed_leader(seed):
    """The proposal is chosen after a batch of the successor, when the former leader rejoins the quorum."""
    return DirectedSimulation(quiet_plan(seed, FULL_NODES, batch_bytes=1), _freeze_the_leader).run()


def _freeze_the_leader(run, client):
    client.lock("door", ttl=_TTL_SECONDS).acquire()
    leader = run.nodes[run.nemesis.leader()]
    with losing(run.network, lambda source, target, kind: leader.name in (source, target) and source != PUBLISHER):
        # Only the leader votes for these values. They move its later proposal beyond the successor's slots.
        with losing(run.network, lambda source, target, kind: source == PUBLISHER and target != leader.name):
            for number in range(12):
                run.publish(number)
            run.sleep(0.05)
        leader.runner.pause()
        # The client finds the successor before its next keep-alive. One that is repeated would go through the log, and
        # invalidate the expiry.
        client.propose("at the successor")
        run.sleep(_TTL_SECONDS)
        successor = run.nodes[run.nemesis.leader()]
        leader.runner.resume()
        run.sleep(0.3)
        successor.crash()
    run.sleep(4.0)
    successor.start()
