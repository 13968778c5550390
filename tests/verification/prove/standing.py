"""Displays an engine's progress: one updating line on a terminal, and occasional lines otherwise."""

import re
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import timedelta
from pathlib import Path

import click
from rich.console import Console
from rich.live import Live
from rich.text import Text

from tests.helpers.parts import REPEAT

ShowProgress = Callable[[str], None]

_SELDOM_SECONDS = 60.0
_LONGEST_LINE_BYTES = 4096
_SHARE = re.compile(r"([\d,]+) of ([\d,]+)")


def last_line(log: Path, first_byte: int = 0) -> str:
    """Return the last line of a log after `first_byte`, ignoring commands, or an empty string."""
    with log.open("rb") as file:
        end = file.seek(0, 2)
        file.seek(max(first_byte, end - _LONGEST_LINE_BYTES))
        lines = file.read().decode(errors="replace").split("\n")
    return next((line.strip() for line in reversed(lines) if line.strip() and not line.startswith(REPEAT)), "")


def share(output: str) -> str:
    """Convert progress such as `12 of 48` to a percentage. Return an empty string for other lines."""
    if (found := _SHARE.search(output)) is None:
        return ""
    done, goal = (int(number.replace(",", "") or 0) for number in found.groups())
    return f"{min(done / goal, 1):.0%}" if goal else ""


@contextmanager
def shown() -> Iterator[ShowProgress]:
    """Yield a function that displays an engine's latest output. It may be called at any rate."""
    began = time.monotonic()
    console = Console()

    def line(output: str) -> str:
        elapsed = timedelta(seconds=int(time.monotonic() - began))
        return f"  {elapsed}  {share(output):>4}  {output or 'nothing output yet'}"

    if console.is_terminal:
        with Live(console=console, transient=True, auto_refresh=False) as live:
            yield lambda output: live.update(Text(line(output), no_wrap=True, overflow="ellipsis"), refresh=True)
        return
    shown_at = began

    def show_progress(output: str) -> None:
        nonlocal shown_at
        if time.monotonic() - shown_at >= _SELDOM_SECONDS:
            shown_at = time.monotonic()
            click.echo(line(output))

    yield show_progress
