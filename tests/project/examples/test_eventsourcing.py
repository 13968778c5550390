"""The example recorders pass the test cases of the installed library `eventsourcing`."""

import subprocess
import sys
import threading
from importlib import import_module

import pytest
from eventsourcing.application import AggregateNotFoundError, Application
from eventsourcing.domain import Aggregate, event
from eventsourcing.persistence import DataError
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
            monkeypatch.setattr(redpaxos, "connect", lambda env: nodes.connect(timeout=60))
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


class Page(Aggregate):
    text = ""

    @event("Written")
    def write(self, text):
        self.text += text


class TestErasedEvents(OnNewCluster):
    def test_an_erased_aggregate_is_not_found_and_hides_no_other_notification(self):
        with Application() as wiki:
            pages = [Page() for _ in range(3)]
            for page in pages:
                wiki.save(page)
            wiki.recorder.cluster.erase([1, 3])
            with pytest.raises(AggregateNotFoundError):
                wiki.repository.get(pages[0].id)
            assert [each.id for each in wiki.recorder.select_notifications(1, limit=1)] == [2]
            assert wiki.recorder.max_notification_id() == 2
            with wiki.recorder.subscribe() as subscription:
                assert next(subscription).id == 2

    def test_an_aggregate_that_has_lost_only_its_last_event_does_not_get_an_earlier_state(self):
        with Application() as wiki:
            page = Page()
            page.write("secret")
            wiki.save(page)
            wiki.recorder.cluster.erase([2])
            with pytest.raises(DataError, match="revision 2 is erased"):
                wiki.repository.get(page.id)


@pytest.mark.server
def test_an_application_uses_its_own_env_and_no_snapshot_fails_its_save(redis_server, monkeypatch, caplog):
    monkeypatch.syspath_prepend(EXAMPLES)
    monkeypatch.setenv("REDPAXOS_CLUSTER", "live")
    monkeypatch.setattr(Application, "snapshotting_intervals", {Page: 2})
    with LocalCluster(redis_server.unix_url, members=["n1"]) as nodes:
        env = {
            "APPLICATION_REDPAXOS_CLUSTER": nodes.name,
            "REDPAXOS_REDIS": redis_server.unix_url,
            "REDPAXOS_TIMEOUT": "2s",
        }
        with Application(env | {"PERSISTENCE_MODULE": "eventsourcing_module"}) as wiki:
            page = Page()
            for _ in range(3):  # The second snapshot is too large.
                page.write("x" * 300_000)
                wiki.save(page)
            nodes.cut_off("n1")
            threading.Timer(2.5, nodes.reconnect, ["n1"]).start()
            wiki.take_snapshot(page.id, version=1)
            assert caplog.text.count("a snapshot was skipped") == 2
            assert wiki.repository.get(page.id).text == page.text
            page.write("x" * 2_000_000)
            with pytest.raises(DataError):
                wiki.save(page)
