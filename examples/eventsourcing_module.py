"""Store the applications of the library `eventsourcing` in streams, on a cluster whose retention is off.

    pip install eventsourcing
    export REDPAXOS_CLUSTER=demo REDPAXOS_REDIS=redis://localhost:6379
    PERSISTENCE_MODULE=eventsourcing_module PYTHONPATH=examples python your_application.py

The variables may also be in the application's `env`, and may have its name as a prefix, as in BANK_REDPAXOS_CLUSTER.

One `save()` appends at most 1,000 entries, with 1 MiB in total. Once it has sent them, it waits out any outage, so an
error of the cluster means that nothing was saved. A snapshot that is late or refused is skipped with a warning.
"""

import logging

from eventsourcing.persistence import InfrastructureFactory, PersistenceError
from eventsourcing.utils import resolve_topic
from eventsourcing_recorder import Recorder
from eventsourcing_streams import StreamRecorder

import redpaxos


class SnapshotRecorder(StreamRecorder):
    """Never fails a `save()`, which has already committed its events. An aggregate can be loaded without a snapshot."""

    def insert_events(self, stored_events, **_):
        try:
            self.record(stored_events, {})
        except PersistenceError as error:
            logging.getLogger(__name__).warning("a snapshot was skipped: %s", error)


class Factory(InfrastructureFactory[Recorder]):
    def __init__(self, env):
        super().__init__(env)
        self.cluster = redpaxos.connect(env=self.env)

    def aggregate_recorder(self, purpose="events"):
        recorder_class = SnapshotRecorder if purpose == "snapshots" else StreamRecorder
        return recorder_class(self.cluster, self.env.name, purpose)

    def application_recorder(self):
        return self.recorder(self.APPLICATION_RECORDER_TOPIC)

    def process_recorder(self):
        return self.recorder(self.PROCESS_RECORDER_TOPIC)

    def tracking_recorder(self, tracking_recorder_class=None):
        return self.recorder(self.TRACKING_RECORDER_TOPIC, tracking_recorder_class)

    def recorder(self, variable, recorder_class=None):
        if recorder_class is None and (topic := self.env.get(variable)):
            recorder_class = resolve_topic(topic)
        return (recorder_class or Recorder)(self.cluster, self.env.name)

    def close(self):
        self.cluster.close()
