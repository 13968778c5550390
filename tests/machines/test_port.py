"""How a node checks, watches and runs a user's state machine."""

from types import SimpleNamespace

import pytest

from redpaxos.classes.missing import missing_class, require_loaded
from redpaxos.classes.wrapping import as_machine
from redpaxos.machines.raised import is_fault_of_node
from redpaxos.paxos.machines.port import LARGE_BYTES, RAISED_RELEASE, batch_executor, watched
from redpaxos.protocol.errors import ConfigurationError
from tests.classes.deploys import Deploy


def test_waiters_for_the_same_function_are_dismissed_separately():
    registry = watched(SimpleNamespace(waiter=lambda _: bytes))
    first, second = registry.waiter(b""), registry.waiter(b"")
    registry.dismiss(first)
    assert registry.roused() == [second]
    assert registry.so_far(second) == b""


def test_a_digest_must_be_a_number():
    methods = dict.fromkeys(("execute", "query", "digest", "snapshot", "restore", "waiter"), bytes)
    with pytest.raises(ConfigurationError, match="64 bits"):
        as_machine("mine", SimpleNamespace(**methods))


def test_a_batch_ends_after_a_large_result():
    execute = batch_executor(SimpleNamespace(execute=bytes), RAISED_RELEASE)
    assert len(execute([b"a", bytes(LARGE_BYTES), b"b"])) == 2


def test_a_result_must_be_bytes():
    (result,) = batch_executor(SimpleNamespace(execute=len), RAISED_RELEASE)([b"a"])
    assert result.type_name == "TypeError"


def test_a_group_is_a_fault_of_the_node_if_one_of_its_exceptions_is():
    assert is_fault_of_node(ExceptionGroup("", [ValueError(), OSError()]))
    assert not is_fault_of_node(ExceptionGroup("", [ValueError()]))


def test_a_required_class_that_is_missing_gives_its_reason():
    require_loaded([("present", object)])
    with pytest.raises(ConfigurationError, match="no module"):
        require_loaded([("present", object), ("absent", missing_class("no module"))])


def test_a_state_made_of_changes_needs_no_code():
    assert not Deploy("total: int = 0").do("self.total = 1").machine.needs_code
