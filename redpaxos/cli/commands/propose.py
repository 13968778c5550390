"""`redpaxos propose` appends a value to the log; `redpaxos decide` decides a named value once, or prints it."""

import secrets
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import click

from redpaxos.cli.commands import client_options
from redpaxos.cli.exit_codes import ExitCode, say
from redpaxos.cli.input import value_of
from redpaxos.cli.options import Cluster, Name
from redpaxos.cli.output import print_decision
from redpaxos.cli.repeated import CheckedCommand
from redpaxos.errors import IdUsedError, UndecidedError

_NAME_CHARACTERS = 128  # The longest name that the nodes allow for a decree.
_ID_HELP = (
    "Id of this request, which is executed only once. If the outcome is unknown, repeat the request with the same id."
)

_id_option = click.option("--id", "request_id", type=Name(may_be_empty=False), metavar="ID", help=_ID_HELP)
_string_option = click.option(
    "--string", "as_string", is_flag=True, help="Send VALUE as a string, even if it looks like JSON."
)


@click.command(cls=CheckedCommand)
@click.argument("value")
@_id_option
@_string_option
@client_options()
def propose(
    *, value: str, request_id: str | None, as_string: bool, cluster: Cluster, timeout: float, as_json: bool
) -> int:
    """Append VALUE to the log, and print its revision.

    VALUE is sent as JSON if it is valid JSON, and otherwise as a string: 42 is a number, '"42"' and hello are strings.
    Unless you add --string, three kinds of VALUE are refused: an empty one, invalid JSON that begins with {, [ or ",
    and JSON behind a comment or in a code fence. Use - to read VALUE from standard input. Write -- before a value that
    begins with a dash: redpaxos propose -- -5

    If the --id was already used for another value, prints that value, appends nothing and exits with 3.
    """
    from redpaxos.paxos.groups import LOG

    proposal = value_of(value, sys.stdin.buffer, as_string=as_string)
    # Drawn here and not by the client, so that the message after Ctrl-C can name it.
    request_id = request_id or secrets.token_hex(16)
    code = ExitCode.DONE
    with cluster.connect() as client, _repeatable(request_id):
        try:
            decision = client.propose(proposal, id=request_id, timeout=timeout)
        except IdUsedError as error:
            say(f"id {request_id} was already used for another value, which is printed; VALUE was not appended")
            decision = error.decision
            code = ExitCode.NO
    print_decision(LOG, decision, as_json=as_json)
    return code


@contextmanager
def _repeatable(request_id: str) -> Iterator[None]:
    """After Ctrl-C, print how to repeat the request without executing it twice."""
    try:
        yield
    except KeyboardInterrupt:
        say(f"interrupted: VALUE may be appended or not; to find out, propose it again with --id {request_id}")
        raise


@click.command(cls=CheckedCommand, short_help="Decide NAME once and for all, and print the value that won.")
@click.argument("name", type=Name())
@click.argument("value", required=False)
@_id_option
@_string_option
@click.option(
    "--mine", is_flag=True, help="Exit with 3 unless VALUE won, as proposed now or earlier with the same --id."
)
@client_options()
def decide(
    *,
    name: str,
    value: str | None,
    request_id: str | None,
    as_string: bool,
    mine: bool,
    cluster: Cluster,
    timeout: float,
    as_json: bool,
) -> int:
    """Decide NAME once and for all, and print the value that won. Every later request gets the same value.

    With VALUE, proposes it; write it as for `propose`. Without VALUE, only asks, and exits with 3 if NAME is undecided.
    """
    from redpaxos.paxos.groups import decree_group

    needs_value = mine or as_string or request_id is not None
    if needs_value and value is None:
        raise click.UsageError("--mine, --id and --string need a VALUE")
    if not 0 < len(name) <= _NAME_CHARACTERS:
        problem = f"a decree's name has 1 to {_NAME_CHARACTERS} characters, found {len(name)}"
        raise click.BadParameter(problem, param_hint="NAME")
    proposal = None if value is None else value_of(value, sys.stdin.buffer, as_string=as_string)
    with cluster.connect() as client:
        try:
            if value is None:
                decision = client.decision(name, timeout=timeout)
            else:
                decision = client.decide(name, proposal, id=request_id, timeout=timeout)
        except UndecidedError as error:
            raise UndecidedError(f"{name} is undecided: {error}") from error
    print_decision(decree_group(name), decision, as_json=as_json)
    if mine and not decision.mine:
        say(f"{name} was decided by another request" + (f", with id {decision.id}" if decision.id else ""))
        return ExitCode.NO
    return ExitCode.DONE
