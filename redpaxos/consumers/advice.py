"""The commands that messages about a consumer advise. Each can be pasted into a shell."""

import shlex

from redpaxos.machines.kv.consumers import Kind


def command(verb: str, name: str, *arguments: str, options: tuple[str, ...] = ()) -> str:
    """Return a subcommand of `consumer` in backticks. A name may begin with a dash, like an option."""
    words = [*options, "--", name, *arguments] if name.startswith("-") else [name, *arguments, *options]
    return f"`{shlex.join(['redpaxos', 'consumer', verb, *words])}`"


def for_entry(name: str, revision: int) -> str:
    """Return what an operator can do about a failed entry."""
    retry = command("retry", name, options=("--revision", str(revision)))
    return f"to retry it now, run {retry}, or drop the entry with {command('skip', name, str(revision))}"


def for_blocked(name: str) -> str:
    """Return what an operator can do about a worker that has no room for further keys."""
    skip = command("skip", name, options=("--all",))
    return f"fix the cause and run {command('retry', name)}, or drop all parked entries with {skip}"


def for_trimmed(name: str) -> str:
    """Return what an operator can do about a consumer that needs trimmed entries."""
    return f"to continue without them, run {command('skip', name, options=('--trimmed',))}"


def plural_of(kind: Kind) -> str:
    """Return the word for what a consumer parks."""
    return "streams" if kind is Kind.ORDERED else "entries"
