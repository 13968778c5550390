"""Compare the checker with a search through all orders, on small random histories."""

import os
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from redpaxos.simulation.linearizability.check import Linearizable, NotLinearizable, check
from redpaxos.simulation.linearizability.history import Input, Operation, RecordedOutcome
from redpaxos.simulation.linearizability.models import KeyValueModel, Model, ObservedOutput
from redpaxos.simulation.linearizability.models.key_value import KeyState
from redpaxos.simulation.linearizability.shrinking import look_nearby
from tests.simulation.histories_at_random import OBJECTS, has_order, random_history, real_history

pytestmark = pytest.mark.slow

# Each test draws this many histories for each of eight objects.
EXAMPLES = settings(max_examples=1000 if os.environ.get("REDPAXOS_HYPOTHESIS") == "thorough" else 30, deadline=None)


class Bare(Model[KeyState]):
    """A model with only the required methods, as a user may write it."""

    name = "bare"

    def initial(self) -> KeyState:
        return KeyValueModel().initial()

    def step(self, state: KeyState, input: Input, output: ObservedOutput) -> KeyState | None:
        return KeyValueModel().step(state, input, output)


def judge(model: Model[Any], operations: list[Operation]) -> bool:
    """Return the checker's verdict, after checking its proof."""
    verdict = check(operations, model)
    if isinstance(verdict, Linearizable):
        order = list(verdict.orders.get("key", ()))
        assert all(
            not (two.responded is not None and two.responded < one.invoked)
            for at, one in enumerate(order)
            for two in order[at:]
        )
        return True
    assert isinstance(verdict, NotLinearizable)
    assert verdict.initial == "anything" or not has_order(model, list(verdict.region))
    return False


@pytest.mark.parametrize("name", OBJECTS)
@EXAMPLES
@given(data=st.data())
def test_invented_answers_are_accepted_exactly_if_there_is_an_order(name: str, data: st.DataObject) -> None:
    model, answered = OBJECTS[name]
    operations = data.draw(random_history(answered))
    assert judge(model, operations) == has_order(model, operations)


@EXAMPLES
@given(operations=random_history(OBJECTS["key-value with revisions"][1]))
def test_a_model_with_only_the_required_methods_is_checked_too(operations: list[Operation]) -> None:
    assert judge(Bare(), operations) == has_order(Bare(), operations)


@pytest.mark.parametrize("name", OBJECTS)
@EXAMPLES
@given(data=st.data())
def test_a_real_run_is_always_accepted(name: str, data: st.DataObject) -> None:
    model, answered = OBJECTS[name]
    assert judge(model, data.draw(real_history(model, answered, longest=40)))


@pytest.mark.parametrize("is_release_answered", [False, True])
def test_a_failed_release_may_follow_the_release_of_a_token_that_no_client_saw(is_release_answered: bool) -> None:
    def call(input, invoked, output=None, responded=None):
        outcome = RecordedOutcome.DONE if responded else RecordedOutcome.UNKNOWN
        return Operation(f"client{invoked}", "key", input, output, invoked, responded, outcome)

    history = [
        call(("acquire", "a"), 1),
        call(("acquire", "a"), 2, None, 2),
        call(("release", "a", 1), 3, True, 6) if is_release_answered else call(("release", "a", 1), 3),
        call(("acquire", "b"), 4),
        call(("release", "a", 1), 5, False, 5),
        call(("release", "b", 2), 7, True, 7),
    ]
    assert judge(OBJECTS["lock"][0], history)


@pytest.mark.parametrize("name", OBJECTS)
@EXAMPLES
@given(data=st.data())
def test_a_real_run_with_one_answer_changed_is_rejected_exactly_if_no_order_is_left(
    name: str, data: st.DataObject
) -> None:
    model, answered = OBJECTS[name]
    operations = data.draw(real_history(model, answered, longest=7))
    done = [operation for operation in operations if operation.responded is not None]
    if not done:
        return
    victim = data.draw(st.sampled_from(done))
    asked, output = data.draw(answered)
    changed = Operation(victim.client, victim.key, asked, output, victim.invoked, victim.responded)
    operations = [changed if operation is victim else operation for operation in operations]
    assert judge(model, operations) == has_order(model, operations)


@pytest.mark.parametrize("name", OBJECTS)
@EXAMPLES
@given(data=st.data())
def test_removing_a_removable_set_never_makes_a_contradiction(name: str, data: st.DataObject) -> None:
    model, answered = OBJECTS[name]
    operations = data.draw(real_history(model, answered, longest=10))
    while sets := model.removable(operations):
        left_out = data.draw(st.sampled_from(sets))
        operations = [operation for index, operation in enumerate(operations) if index not in left_out]
        assert judge(model, operations)


@pytest.mark.parametrize("name", ["register", "key-value with revisions", "lock", "lock that expires"])
@EXAMPLES
@given(data=st.data())
def test_a_contradiction_found_nearby_is_one_of_the_whole_history(name: str, data: st.DataObject) -> None:
    model, answered = OBJECTS[name]
    operations = data.draw(real_history(model, answered, longest=8))
    asked, output = data.draw(answered)
    late = Operation("late", "key", asked, output, data.draw(st.integers(40, 130)), 140)
    operations.append(late)
    if look_nearby(model, operations, late) is not None:
        assert not has_order(model, operations)
