"""Store the applications of the library `eventsourcing` in streams, on a cluster whose retention is off.

    pip install eventsourcing
    export REDPAXOS_CLUSTER=demo REDPAXOS_REDIS=redis://localhost:6379
    PERSISTENCE_MODULE=eventsourcing_module PYTHONPATH=examples python your_application.py

One `save()` appends at most 1,000 entries, and snapshots of an aggregate must be taken in the order of their versions.
"""

from eventsourcing.persistence import InfrastructureFactory
from eventsourcing_recorder import Recorder
from eventsourcing_streams import StreamRecorder

import redpaxos


class Factory(InfrastructureFactory[Recorder]):
    def __init__(self, env):
        super().__init__(env)
        self.cluster = redpaxos.connect()

    def aggregate_recorder(self, purpose="events"):
        return StreamRecorder(self.cluster, self.env.name, purpose)

    def application_recorder(self):
        return Recorder(self.cluster, self.env.name)

    def process_recorder(self):
        return self.application_recorder()

    def tracking_recorder(self, tracking_recorder_class=None):
        return (tracking_recorder_class or Recorder)(self.cluster, self.env.name)

    def close(self):
        self.cluster.close()
