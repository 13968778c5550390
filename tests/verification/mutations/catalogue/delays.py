"""Mutants for delayed proposals."""

from tests.verification.mutations.mutant import Mutant

RULES = "tests/simulation/test_delays.py::test_delayed_values_keep_their_rules"

MUTANTS = (
    Mutant(
        "a chain passes an id whose delayed value is being released",
        "CommandHandler._is_proposed_as_given",
        "self.is_delayed(command.id)",
        "False",
        "propose_each() appends nothing after a refused proposal",
        "tests/paxos/requests/test_chains.py::test_nothing_follows_an_id_whose_delayed_value_is_being_released",
    ),
    Mutant(
        "a delayed value is forgotten once it is released",
        "DelayHandler._begin_round",
        "ticket.status is Status.CANCELLED",
        "ticket.status is not Status.WAITING",
        "a delayed value is not lost",
        RULES,
        "not lost",
    ),
    Mutant(
        "a delayed value is absent for a lookup during its release",
        "id_lookups:position_of",
        "(Status.WAITING, Status.RELEASED)",
        "(Status.WAITING,)",
        "a delayed value is not lost",
        RULES,
        "not lost",
    ),
    Mutant(
        "a delayed value is released by the leader's own clock",
        "DelayHandler._begin_round",
        "self._clock.time_for_next_batch()",
        "self._context.time.unix_milliseconds",
        "a delayed value is not early",
        RULES,
        "not early",
    ),
    Mutant(
        "a delayed value is appended without its id",
        "DelayHandler._released",
        "_append(command_id, self._delays.held(command_id, ticket), after)",
        '_append("", self._delays.held(command_id, ticket))',
        "a delayed value is not doubled",
        RULES,
        "not doubled",
    ),
    Mutant(
        "a delayed value can be cancelled after its release",
        "Delays._cancel",
        "ticket.status is Status.WAITING",
        "ticket.status in (Status.WAITING, Status.RELEASED)",
        "a cancellation is certain",
        RULES,
        "cancellation certain",
    ),
    Mutant(
        "a delayed value is appended in the order of its id",
        "Delays.due",
        'self._store.keys_between(QUEUE, f"{QUEUE}{now + 1:012x}")',
        'sorted(self._store.keys_between(QUEUE, f"{QUEUE}{now + 1:012x}"), key=lambda key: key[_ID_START:])',
        "delayed values are appended in the order of their due times",
        RULES,
        "in order",
    ),
    Mutant(
        "a delayed value's delay starts at a time that is in doubt",
        "DelayHandler._actions_for",
        "self._clock.start_of_delay()",
        "now",
        "a delayed value is not early",
        "tests/simulation/test_delays.py::test_a_delay_outlasts_a_leaders_clock_that_is_set_back",
        "not early",
    ),
)
