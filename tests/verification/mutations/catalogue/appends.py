"""Mutants for conditional, batched and ordered appends."""

from tests.verification.mutations.mutant import Mutant

SIMULATED = "tests/simulation/test_appends.py::test_every_kind_of_append_is_executed_and_gets_a_correct_response"

MUTANTS = (
    Mutant(
        "replicas ignore if_last_revision",
        "Appender._admit",
        "append.if_last_revision != revision - 1",
        "False",
        "a conditional append succeeds only at its revision",
        SIMULATED,
        "outcomes: ",
    ),
    Mutant(
        "if_last_revision may be ahead of the log",
        "Appender._admit",
        "append.if_last_revision != revision - 1",
        "append.if_last_revision < revision - 1",
        "a conditional append succeeds only at its revision",
        SIMULATED,
        "outcomes: ",
    ),
    Mutant(
        "only the leader checks if_last_revision, and proposes the append without it",
        "CommandHandler._propose_queued",
        "request.is_proposed = True",
        "request.is_proposed = True\n"
        "asked = request.command\n"
        "last = self._appender.store_reader.learned_end(self.group)[1] - 1\n"
        "if asked.id and getattr(asked, 'if_last_revision', None) == last:\n"
        "    request.command = Append(asked.id, asked.values, asked.is_batch, None, asked.after)",
        "of two appends in flight with the same condition, at most one succeeds",
        SIMULATED,
        "validity: ",
    ),
    Mutant(
        "replicas ignore after",
        "Appender._admit",
        "if append.after:",
        "if False:",
        "an append never overtakes its predecessor",
        SIMULATED,
        "outcomes: ",
    ),
    Mutant(
        "a list of values loses its last one",
        "appender:_entries_after",
        "append.values[1:]",
        "append.values[1:-1]",
        "a list of values is appended whole or not at all",
        SIMULATED,
        "one log: ",
    ),
    Mutant(
        "the first entry of a list has no count",
        "Appender.append",
        "command.count",
        "0",
        "an answer tells how many entries its id has",
        SIMULATED,
        "outcomes: ",
    ),
    Mutant(
        "a refusal uses up the id",
        "Appender.append",
        "refused_ids.add(command.id)",
        "self.unwritten[command.id] = (Entry(revision, slot, batch.ballot, command.id, command.values[0]),)",
        "a refused append may be sent again with its id",
        SIMULATED,
        "outcomes: ",
    ),
    Mutant(
        "a conflict names the next revision in place of the last",
        "Appender._admit",
        "RefusalCause.CONFLICT, revision - 1)",
        "RefusalCause.CONFLICT, revision)",
        "a conflict tells the log's last revision",
        SIMULATED,
        "outcomes: ",
    ),
    Mutant(
        "a missing predecessor is refused permanently",
        "Appender._admit",
        "if predecessor else",
        "if True else",
        "a publisher retries until the predecessor has arrived",
        SIMULATED,
        "outcomes: ",
    ),
    Mutant(
        "the answer to a retry is not marked as repeated",
        "announcements:repetition",
        "repeated=True",
        "repeated=False",
        "a publisher can tell a new entry from an earlier one",
        "tests/replica/requests/test_appends.py::test_a_retry_with_another_order_of_keys_and_other_headers_is_a_repeat",
    ),
    Mutant(
        "a reused id is answered as a success",
        "verdicts:decide",
        "is_own or has_values(command, evidence)",
        "is_own or not is_trimmed or has_values(command, evidence)",
        "a publisher can tell its own entry from another's",
        SIMULATED,
        "outcomes: ",
    ),
)
