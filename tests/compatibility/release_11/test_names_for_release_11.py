"""Names that are new in 0.12 hide nothing in a program for 0.11."""

from dataclasses import MISSING, dataclass, fields
from unittest import mock

import pykka
import pytest

from redpaxos import textbook
from redpaxos.textbook import Learner, memory_network


class Mixin:
    def consume(self):
        return "mixin"


class Mixed(Learner, Mixin):
    pass


class Extending(Learner, Mixin):
    def consume(self):
        return f"extended {super().consume()}"


class SpecialMixin(Mixin):
    def consume(self):
        return "special"


class Diamond(Mixed, SpecialMixin):
    pass


class Delegating(Learner):
    def __getattr__(self, name):
        return getattr(Mixin(), name)


@pytest.mark.parametrize(
    ("kind", "result"), [(Mixed, "mixin"), (Extending, "extended mixin"), (Diamond, "special"), (Delegating, "mixin")]
)
def test_a_learner_finds_its_own_consume(kind, result):
    with kind.start(memory_network(), 1, [1]) as learner:
        assert learner.consume() == learner.proxy().consume().get() == result


def test_a_patch_of_a_mixin_reaches_the_learner():
    with mock.patch.object(Mixin, "consume") as patched:
        assert Mixed.consume is patched


def test_a_patch_of_a_mixins_class_method_reaches_the_learner():
    class Shared:
        consume = classmethod(print)

    class Sharing(Learner, Shared):
        pass

    with mock.patch.object(Shared, "consume") as patched:
        assert Sharing.consume is patched


def test_a_learner_that_looks_unknown_names_up_in_a_dictionary_has_the_new_method():
    class Configured(Learner):
        def __getattr__(self, name):
            return {}[name]

    assert object.__new__(Configured).consume.__func__ is Learner.consume


def test_a_proxy_reads_the_data_of_a_mixin():
    class Flags:
        consume = True

    class Flagged(Learner, Flags):
        pass

    with Flagged.start(memory_network(), 1, [1]) as learner:
        assert learner.proxy().consume.get() is True


def test_a_field_named_consume_has_no_default():
    @dataclass
    class Configured(Learner):
        consume: bool

    assert fields(Configured)[0].default is MISSING


def test_a_mock_of_a_learner_checks_the_arguments_of_consume():
    learner = mock.create_autospec(Learner, instance=True)
    learner.consume("mail", None)
    with pytest.raises(TypeError, match="receiver"):
        learner.consume("mail")


def test_a_star_import_has_no_fixture_that_overrides_a_conftests_network():
    names = {}
    exec("from redpaxos.simulation.pytest_plugin import *", names)
    assert [name for name in names if name.startswith("redpaxos_network")] == ["redpaxos_network"]


@pytest.mark.parametrize("original", ["old", property(lambda _: "old")])
def test_a_patch_of_a_mixins_data_reaches_the_learner(original):
    class Flags:
        consume = original

    class Flagged(Learner, Flags):
        pass

    with Flagged.start(memory_network(), 1, [1]) as learner:
        with mock.patch.object(Flags, "consume", "new"):
            assert Flagged.consume == learner.consume == learner.proxy().consume.get() == "new"
            learner.consume = "own"
            assert learner.consume == "own"
            del learner.consume
        assert learner.consume == "old"


@pytest.mark.parametrize("original", ["old", property(lambda _: "old")])
@pytest.mark.parametrize("override", ["new", property(lambda _: "new"), lambda _: "new"])
def test_a_diamond_overrides_the_data_of_a_mixin(original, override):
    class Flags:
        consume = original

    class Special(Flags):
        consume = override

    class Flagged(Learner, Flags):
        pass

    class Both(Flagged, Special):
        pass

    with Both.start(memory_network(), 1, [1]) as learner:
        if callable(override):
            assert learner.consume() == learner.proxy().consume().get() == "new"
        else:
            assert learner.consume == learner.proxy().consume.get() == "new"


def test_a_mixins_property_keeps_its_setter_and_deleter():
    values = []

    class Stack:
        consume = property(lambda _: values[-1], lambda _, value: values.append(value), lambda _: values.pop())

    class Stacked(Learner, Stack):
        pass

    learner = object.__new__(Stacked)
    learner.consume = 1
    learner.consume = 2
    del learner.consume
    assert (learner.consume, values) == (1, [1])


def test_a_proxy_traverses_the_data_of_a_mixin():
    class Holder:
        consume = pykka.traversable(Mixin())

    class Holding(Learner, Holder):
        pass

    with Holding.start(memory_network(), 1, [1]) as learner:
        assert learner.proxy().consume.consume().get() == "mixin"


def test_textbook_keeps_the_public_names_that_it_imported():
    names = {
        "Channels",
        "Client",
        "ConfigurationError",
        "EventKind",
        "Headers",
        "Health",
        "Iteration",
        "MemoryHub",
        "MemoryTransport",
        "Node",
        "ProtocolEvent",
        "PubSub",
        "Secret",
        "Settings",
        "SharedTransport",
        "StorageError",
        "Transport",
        "TransportUrlError",
        "draw_events",
        "open_transport",
    }
    assert names <= set(dir(textbook)) - set(textbook.__all__)
