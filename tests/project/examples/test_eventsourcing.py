"""The example recorders pass the test cases of the installed library `eventsourcing`."""

import subprocess
import sys
from importlib import import_module

import pytest
from eventsourcing.tests import application, persistence

import redpaxos
from redpaxos.testing import LocalCluster
from tests.project.examples.programs import ENVIRONMENT, EXAMPLES

pytestmark = pytest.mark.slow

PROGRAM = """
from decimal import Decimal
from eventsourcing.tests.application import BankAccounts

with BankAccounts() as first:
    account = first.open_account("Ann", "ann@example.com")
    first.credit_account(account, Decimal(7))
with BankAccounts() as second:
    print(second.get_balance(account), second.recorder.max_notification_id())
"""


class OnNewCluster:
    """Gives each of the library's tests an empty cluster, and selects the example as the persistence module."""

    @pytest.fixture(autouse=True)
    def _cluster(self, monkeypatch):
        monkeypatch.syspath_prepend(EXAMPLES)
        monkeypatch.setenv("PERSISTENCE_MODULE", "eventsourcing_module")
        with LocalCluster("memory") as nodes:
            monkeypatch.setattr(redpaxos, "connect", lambda: nodes.connect(timeout=60))
            self.factory = import_module("eventsourcing_module").Factory({})
            yield


class TestAggregateRecorder(OnNewCluster, persistence.AggregateRecorderTestCase):
    def create_recorder(self):
        return self.factory.aggregate_recorder()


class TestApplicationRecorder(OnNewCluster, persistence.ApplicationRecorderTestCase):
    def create_recorder(self):
        return self.factory.application_recorder()

    def test_subscriptions(self):
        self.optional_test_insert_subscribe()


class TestTrackingRecorder(OnNewCluster, persistence.TrackingRecorderTestCase):
    def create_recorder(self):
        return self.factory.tracking_recorder()


class TestProcessRecorder(OnNewCluster, persistence.ProcessRecorderTestCase):
    def create_recorder(self):
        return self.factory.process_recorder()


class TestNotificationIds(OnNewCluster, persistence.NonInterleavingNotificationIDsBaseCase):
    def create_recorder(self):
        return self.factory.application_recorder()


class TestExampleApplication(OnNewCluster, application.ExampleApplicationTestCase):
    expected_factory_topic = "eventsourcing_module:Factory"


@pytest.mark.filterwarnings("always:'log' is deprecated")  # One of these tests expects that warning.
class TestApplication(OnNewCluster, application.ApplicationTestCase):
    pass


@pytest.mark.server
def test_an_application_finds_its_events_among_other_entries_of_a_real_server(redis_server):
    with LocalCluster(redis_server.unix_url) as nodes:
        client = nodes.connect(timeout=60)
        client.propose_many(range(100))
        environment = ENVIRONMENT | {
            "PERSISTENCE_MODULE": "eventsourcing_module",
            "REDPAXOS_CLUSTER": nodes.name,
            "REDPAXOS_REDIS": redis_server.unix_url,
        }
        command = [sys.executable, "-c", PROGRAM]
        done = subprocess.run(command, cwd=EXAMPLES, env=environment, capture_output=True, text=True, check=False)
        assert done.stdout == "7.00 102\n", done.stderr
        assert [entry.version for entry in client.log(prefix="BankAccounts/events/")] == [1, 2]
