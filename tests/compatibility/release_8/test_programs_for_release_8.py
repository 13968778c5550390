"""Programs that were written for 0.8.0 behave as they did there."""

import asyncio
import json
import threading
from datetime import date, timedelta
from unittest import mock

import pykka

import redpaxos.asyncio
from redpaxos.textbook import Acceptor


def test_a_replaced_default_of_the_json_encoder_applies_to_values(redpaxos_cluster, monkeypatch):
    monkeypatch.setattr(json.JSONEncoder, "default", lambda _, value: value.isoformat())
    assert redpaxos_cluster.propose([date(2030, 1, 31)]).value == ["2030-01-31"]


def test_a_dict_may_grow_while_it_is_proposed(redpaxos_cluster):
    class Meddling(str):
        """Changes the dict at a moment when another thread could."""

        __slots__ = ()

        def __len__(self):
            value["late"] = 1
            return super().__len__()

    value = {"early": Meddling("text")}
    assert redpaxos_cluster.propose(value).value["early"] == "text"


def test_a_replaced_entries_method_gets_since_as_it_was_given(redpaxos_cluster):
    hour = timedelta(hours=1)

    async def read():
        return [entry async for entry in redpaxos.asyncio.Client(redpaxos_cluster).log(since=hour)]

    with mock.patch.object(redpaxos_cluster, "entries", return_value=[]) as entries:
        list(redpaxos_cluster.log(since=hour))
        asyncio.run(read())
    assert [call.kwargs["since"] for call in entries.call_args_list] == [hour, hour]


def test_a_client_may_have_attributes_with_newer_names(redpaxos_cluster):
    vars(redpaxos_cluster).update(streams=[], consumer=None, consumers=[], _stored_entries=[])
    redpaxos_cluster.propose("blue")
    assert [entry.value for entry in redpaxos_cluster.log()] == ["blue"]
    assert redpaxos_cluster.trim(2) == 2


def test_the_start_method_of_a_second_base_class_runs(redpaxos_network):
    started = []

    class Supervised(pykka.ThreadingActor):
        @classmethod
        def start(cls, *args, **kwargs):
            started.append(super().start(*args, **kwargs))
            return started[-1]

    class Voter(Acceptor, Supervised):
        pass

    voter = Voter.start(redpaxos_network, 1, [1])
    assert started == [voter]


def test_only_the_first_of_two_queued_stops_returns_true(redpaxos_network):
    queued = threading.Event()

    class Busy(Acceptor):
        def on_start(self):
            queued.wait()

    acceptor = Busy.start(redpaxos_network, 1, [1])
    stops = [acceptor.stop(block=False), acceptor.stop(block=False)]
    queued.set()
    assert pykka.get_all(stops) == [True, False]


def test_the_logger_of_pykka_gets_the_failure_of_an_actor(redpaxos_network, caplog):
    class Broken(Acceptor):
        def on_start(self):
            raise ZeroDivisionError

    assert Broken.start(redpaxos_network, 1, [1]).actor_stopped.wait(30)
    assert [(each.name, each.exc_info[0]) for each in caplog.records if each.exc_info] == [("pykka", ZeroDivisionError)]
