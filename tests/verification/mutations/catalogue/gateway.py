"""Mutants for the Redis protocol gateway."""

from tests.verification.mutations.mutant import Mutant

SEARCHES = "tests/gateway/searches/test_searches.py::"
COMMANDS = SEARCHES + "test_every_command_is_answered_as_by_a_real_server"
HISTORY = SEARCHES + "test_the_history_of_clients_at_two_gateways_is_linearizable"
STREAMS = SEARCHES + "test_the_parser_finds_the_same_in_a_stream_however_it_is_cut"
DATA = "tests/gateway/test_data.py::"
PROTOCOL = "tests/gateway/test_protocol.py::"
RUNNING = "tests/gateway/test_running.py::"
LINEARIZABLE = "the gateway's keys are linearizable"

MUTANTS = (
    Mutant(
        "a pipelined command is computed without the write before it",
        "Drafting.run",
        "not written.isdisjoint(unit.keys)",
        "False",
        "a connection's commands take effect in order",
        "tests/gateway/test_pipelines.py::test_a_command_sees_the_value_ttl_and_token_of_those_before_it",
    ),
    Mutant(
        "a gateway commits without its condition",
        "Commits._commit",
        "Transaction(conditions,",
        "Transaction((),",
        LINEARIZABLE,
        HISTORY,
        "not linearizable",
    ),
    Mutant(
        "a gateway's commit has a condition for its first key alone",
        "Commits._commit",
        "Transaction(conditions,",
        "Transaction(conditions[:1],",
        "every key that a command reads or watches is as it was guessed",
        DATA + "test_watch_sees_a_write_of_the_same_value_at_another_gateway",
    ),
    Mutant(
        "a gateway answers from a guess that it has not confirmed",
        "Commits._settle",
        "is_confirmed = not keys",
        "is_confirmed = True",
        LINEARIZABLE,
        DATA + "test_python_reads_a_string_as_it_is_and_a_client_reads_what_python_wrote",
    ),
    Mutant(
        "a command at the gateway shares a read that began before it",
        "Commits._read",
        "shared.began_at <= caller.began_at",
        "False",
        LINEARIZABLE,
        PROTOCOL + "test_a_command_does_not_share_a_read_that_began_before_it",
    ),
    Mutant(
        "WATCH overlooks a key that was made and removed again",
        "LoopStore.may_have_changed",
        "any((change.key == key for change in page.changes))",
        "False",
        "EXEC does nothing after a watched key has changed",
        DATA + "test_watch_sees_a_missing_key_that_was_created_and_deleted",
    ),
    Mutant(
        "the gateway empties a key instead of removing it",
        "drafts:_operation",
        "Delete(key)",
        "Put(key, b'')",
        "a command leaves its keys as Redis does",
        COMMANDS,
        "DifferenceError",
    ),
    Mutant(
        "a write at the gateway drops its key's time",
        "drafts:_operation",
        "KeepTtl(put)",
        "put",
        "a command leaves a key's time as Redis does",
        DATA + "test_a_write_keeps_sets_or_clears_the_ttl_as_redis_does",
    ),
    Mutant(
        "the gateway stores a string that looks like a set as it is",
        "contents:to_value",
        "words[0].startswith(_MARK)",
        "False",
        "a client reads the bytes that it has written",
        DATA + "test_the_stored_form_of_each_type_never_changes",
    ),
    Mutant(
        "the gateway calls an unknown outcome not done",
        "refusals:_code_of",
        "'UNKNOWN'",
        "'TRYAGAIN'",
        "an unknown outcome never makes a client repeat a command",
        RUNNING + "test_without_the_cluster_a_write_is_unknown_a_read_not_done_and_the_connection_stays",
    ),
    Mutant(
        "the gateway writes for a connection that has closed",
        "Caller.seconds_left",
        "self.gone.done()",
        "False",
        "a command that its client sends again does not run twice",
        PROTOCOL + "test_no_step_begins_once_the_connection_has_closed",
    ),
    Mutant(
        "each step of a pipeline gets a new deadline",
        "Deadlines._start_step",
        "self._spent_seconds(caller)",
        "0.0",
        "a stalled pipeline is answered before its client resends it",
        "tests/gateway/test_deadlines.py::test_earlier_steps_and_stalls_count_against_the_deadline",
    ),
    Mutant(
        "FENCE gives a former holder its successor's token",
        "Drafting._fence",
        "owner in from_value(key.value).names()",
        "True",
        "only the owner gets the token",
        DATA + "test_fence_gives_a_token_only_to_the_owner",
    ),
    Mutant(
        "LOCK takes another owner's claim for its own",
        "locks:_claim_of",
        "claim.value == owner",
        "True",
        "never two holders",
        "tests/gateway/test_locks.py::test_lock_and_pythons_lock_exclude_each_other_and_share_their_tokens",
    ),
    Mutant(
        "a script at the gateway may use any key",
        "computation:_rule_for",
        "b'~' +",
        "b'~**' if key else b'~' +",
        "an undeclared key never looks absent",
        "tests/gateway/test_scripts.py::test_an_undeclared_key_is_an_error_and_never_looks_absent",
    ),
    Mutant(
        "a user of the gateway has every prefix",
        "users:_allowed",
        "not text.startswith(prefixes)",
        "not prefixes",
        "a user has only the names that begin with its prefixes",
        "tests/gateway/test_rights.py::test_a_user_has_only_its_prefixes",
    ),
    Mutant(
        "a gateway extends a lock from a time that it guessed before an election",
        "Commits._settle",
        "guess.has_stale_expiry",
        "False",
        "a key never ends early",
        DATA + "test_a_ttl_that_paused_without_a_leader_is_reported_and_extended_in_full",
    ),
    Mutant(
        "the gateway's parser takes a word before its end has come",
        "RequestParser._read_words",
        "len(buffer) < end + len(_END)",
        "len(buffer) < end",
        "a request does not depend on how its bytes are cut",
        STREAMS,
        "depends on how it is cut",
    ),
    Mutant(
        "the gateway's parser keeps a line that never ends",
        "RequestParser._read_line",
        "len(self.buffer) >= limits.INLINE_BYTES",
        "False",
        "a connection's memory is limited",
        STREAMS,
        "keeps more than one request",
    ),
)
