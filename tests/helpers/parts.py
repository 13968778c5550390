"""The runner of all long searches: it does their parts on all cores, and continues after a stop.

The result of a part is saved as soon as the part ends, so a stop loses only the parts that were running. A part that
found something is done again the next time, and can be repeated alone. The processes are those of `redpaxos sim run`.
"""

import multiprocessing
import shlex
import sys
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path

import click
import msgspec
from msgspec import Struct

from redpaxos.simulation.runs.campaign import core_count, side_by_side, write_whole


class Ended(Struct, frozen=True):
    """A part's result, in human-readable form."""

    text: str
    is_wrong: bool = False


Part = partial[Ended]
"""A function of a module, with texts and numbers as arguments, because it runs in another process, and in the command
that repeats it.
"""

REPEAT = "repeat it with: "
"""Every engine prints a line that begins so for each failure."""


def work_off(parts: Mapping[str, Part], kept: Path | None = None, *, in_turn: bool = False) -> int:
    """Do and print each part that the file does not have, and return how many went wrong.

    Parts that take all cores by themselves run `in_turn`, in this process.
    """
    ended = read_kept(kept) if kept is not None else {}
    left = [name for name in parts if name not in ended]
    done_count, wrong_count = len(parts) - len(left), 0
    click.echo(f"{done_count} of {len(parts)} were done before")
    with (
        _stopping_quietly(),
        closing(side_by_side((parts[name] for name in left), 1 if in_turn else core_count())) as results,
    ):
        for index, result in results:
            name = left[index]
            done_count += 1
            click.echo(f"{done_count} of {len(parts)}: {name}: {result.text}")
            if result.is_wrong:
                wrong_count += 1
                click.echo(REPEAT + command_of(parts[name]))
                continue
            ended[name] = result
            if kept is not None:
                write_json(kept, ended)
    if wrong_count:
        click.echo(f"{wrong_count} of {len(parts)} went wrong, and are done again the next time")
    return wrong_count


@contextmanager
def _stopping_quietly() -> Iterator[None]:
    try:
        yield
    except KeyboardInterrupt:
        click.echo("stopped; with a file, the same command continues", err=True)
        sys.exit(130)


def command_of(part: Part) -> str:
    """Return the command that does a part alone."""
    function, arguments = part.func, ", ".join(map(repr, part.args))
    module = sys.modules["__main__"].__spec__.name if function.__module__ == "__main__" else function.__module__
    return shlex.join(
        ["python", "-c", f"from {module} import {function.__name__} as repeat; print(repeat({arguments}).text)"]
    )


def parse_arguments(parser: ArgumentParser, default_count: int) -> Namespace:
    """Read a command line that ends as that of every engine: `[COUNT [FILE [SEED]]]`."""
    # The parts are functions of a __main__.py, which only a fork knows. Workers are not forked by default.
    multiprocessing.set_start_method("fork", force=True)
    parser.add_argument(
        "count", type=int, nargs="?", default=default_count, help=f"how much to do (default: {default_count})"
    )
    parser.add_argument(
        "kept", type=Path, nargs="?", metavar="file", help="save the progress in this file, and continue from it"
    )
    parser.add_argument("seed", type=int, nargs="?", default=0, help="the first seed (default: 0)")
    return parser.parse_args()


def spans(count: int, most: int, start: int = 0) -> Iterator[tuple[int, int]]:
    """Cut `count` numbers from `start` on into spans of at most this length. Yield the first and the end of each."""
    return ((first, min(first + most, start + count)) for first in range(start, start + count, most))


def read_kept(kept: Path) -> dict[str, Ended]:
    """Return the parts that ended well, by name."""
    return msgspec.json.decode(kept.read_bytes(), type=dict[str, Ended]) if kept.exists() else {}


def write_json(path: Path, content: object) -> None:
    """Write a JSON file atomically, and create its folder."""
    path.parent.mkdir(parents=True, exist_ok=True)
    write_whole(path, msgspec.json.format(msgspec.json.encode(content), indent=1) + b"\n")
