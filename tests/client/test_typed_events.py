"""A typed event is refused with a conversion that stores a JSON object, from which the event can be read back."""

import re
from dataclasses import make_dataclass
from datetime import UTC, datetime
from decimal import Decimal
from typing import NamedTuple
from uuid import UUID

import msgspec
import pydantic
import pytest

from redpaxos import RejectedError
from redpaxos.actors import Proposer, memory_network

VALUES = {"at": datetime(2026, 1, 2, tzinfo=UTC), "order": UUID(int=7), "total": Decimal("19.90")}
FIELDS = [(name, type(value)) for name, value in VALUES.items()]
Model = pydantic.create_model("Model", **{name: (kind, ...) for name, kind in FIELDS})
MODEL_DUMP = re.escape('model_dump(mode="json")')


def test_the_advice_for_a_model_works(redpaxos_cluster):
    stream, event = redpaxos_cluster.stream("order/7"), Model(**VALUES)
    for value in (event, {"events": [event]}):
        with pytest.raises(RejectedError, match=MODEL_DUMP):
            stream.append(value)
    stream.append(event.model_dump(mode="json"))
    assert [Model.model_validate_json(entry.json) for entry in stream.read()] == [event]


@pytest.mark.parametrize("make_class", [make_dataclass, msgspec.defstruct])
def test_the_advice_for_a_dataclass_or_struct_works(redpaxos_cluster, make_class):
    stream, event = redpaxos_cluster.stream("order/7"), make_class("Placed", FIELDS)(**VALUES)
    with pytest.raises(RejectedError, match=r"msgspec\.to_builtins"):
        stream.append(event)
    with pytest.raises(RejectedError, match=r"json\.loads"):
        stream.append(msgspec.json.encode(event))
    stream.append(msgspec.to_builtins(event))
    assert [msgspec.json.decode(entry.json, type=type(event)) for entry in stream.read()] == [event]


def test_producers_and_actors_give_the_same_advice(redpaxos_cluster):
    with pytest.raises(RejectedError, match=MODEL_DUMP), redpaxos_cluster.producer() as producer:
        producer.send(Model(**VALUES))
    with Proposer.start(memory_network(), 1, [1]) as proposer:
        for call in (proposer.propose, proposer.append):
            with pytest.raises(RejectedError, match=MODEL_DUMP):
                call(Model(**VALUES))


def test_a_model_as_a_batch_is_refused_unless_it_defines_its_own_iteration(redpaxos_cluster):
    class Placed(pydantic.BaseModel):
        item: str

    class Items(pydantic.RootModel[list[str]]):
        def __iter__(self):
            return iter(self.root)

    class Row(NamedTuple):
        item: str

    for append in (
        redpaxos_cluster.propose_many,
        lambda values: redpaxos_cluster.append_to_streams({"order/7": values}),
    ):
        with pytest.raises(RejectedError, match=MODEL_DUMP):
            append(Placed(item="tea"))
        with pytest.raises(RejectedError, match=r"found one Row: for one entry, pass \[value._asdict"):
            append(Row(item="tea"))
    redpaxos_cluster.propose_many(Items(["tea", "cake"]))
    assert [entry.value for entry in redpaxos_cluster.log()] == ["tea", "cake"]


@pytest.mark.parametrize("redpaxos_transport", ["memory"])
def test_a_fixture_names_the_conversion_of_a_published_model(redpaxos_network):
    with pytest.raises(TypeError, match=MODEL_DUMP):
        redpaxos_network.publish({"value": Model(**VALUES)})
