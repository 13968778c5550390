"""Print the demo's output, in colour if the terminal supports it."""

import json
import sys
from collections.abc import Iterable
from io import TextIOWrapper
from typing import Any

from rich.console import Console
from rich.markup import escape
from rich.text import Text

_COLOURS = {
    "n1": "cyan",
    "n2": "magenta",
    "n3": "yellow",
    "p1": "cyan",
    "p2": "magenta",
    "l1": "yellow",
    "worker": "bright_green",
    "alice": "bright_blue",
    "bob": "bright_red",
    "redis": "white",
}
_WIDTH = 78
_NAME_WIDTH = 7


class Output(Console):
    """A rich console that propagates a broken pipe, so that the command line can set its exit code."""

    def on_broken_pipe(self) -> None:
        """Re-raise the BrokenPipeError that rich is handling."""
        raise  # noqa: PLE0704 - rich calls this in its except clause.


class Narrator:
    """Prints the demo's events, one line at a time."""

    def __init__(self) -> None:
        if isinstance(sys.stdout, TextIOWrapper):
            # An encoding that lacks a symbol such as ✓ must not end the demo.
            sys.stdout.reconfigure(errors="replace")
        self._console = Output(highlight=False, soft_wrap=True)
        self._chapter_count = 0

    def title(self, title: str, lead: str) -> None:
        """Print the title of the demo."""
        self._print(f"\n  [bold]{escape(title)}[/]\n  [dim]{escape(lead)}[/]")

    def chapter(self, title: str) -> None:
        """Print the numbered title of the next chapter."""
        self._chapter_count += 1
        rule = "─" * max(0, _WIDTH - len(title) - 6)  # Six columns are for the number and the spaces.
        self._print(f"\n [bold green]{self._chapter_count}[/]  [bold]{escape(title)}[/] [dim]{rule}[/]")

    def say(self, text: str) -> None:
        """Print an explanation."""
        self._print(f"    [dim]{escape(text)}[/]")

    def about(self, name: str, text: str) -> None:
        """Print a fact about a node or a client."""
        self._print(f"    {_name(name)} {escape(text)}")

    def published(self, name: str, proposal: dict[str, Any]) -> None:
        """Print a proposal that a client publishes."""
        self._print(f"    {_name(name)} [dim]publishes[/] {escape(_json(proposal))}")

    def decided(self, message: dict[str, Any]) -> None:
        """Print the chosen value of a decree."""
        value = f"[bold]{escape(_json(message['value']))}[/]"
        self._print(f"    [green]chosen[/]  {escape(message['decree'])} is {value}  {_ballot(message)}")

    def chosen(self, message: dict[str, Any]) -> None:
        """Print a chosen entry of the log."""
        revision = f"[dim]revision[/] {message['revision']:>2}"
        value = escape(_json(message["value"])).ljust(16)
        self._print(f"    [green]chosen[/]  {revision}  [bold]{value}[/]  {_ballot(message)}")

    def event(self, name: str, text: str) -> None:
        """Print an important event of a node, such as its election or its crash."""
        self._print(f"    {_name(name)} [bold]{escape(text)}[/]")

    def log_of(self, node: str, entry_count: int, digest: str, *, agrees: bool) -> None:
        """Print the length and the digest of one node's log."""
        symbol = "[green]✓[/]" if agrees else "[red]✗[/]"
        self._print(f"    {_name(node)} {entry_count} entries  [dim]sha256[/] {digest[:16]}…  {symbol}")

    def verdict(self, text: str) -> None:
        """Print that every check has passed."""
        self._print(f"\n  [bold green]✓[/] [bold]{escape(text)}[/]")

    def failed(self, reason: str) -> None:
        """Print to standard error which check has failed."""
        Console(stderr=True, highlight=False, soft_wrap=True).print(
            f"\n  [bold red]✗ The demo failed:[/] {escape(reason)}"
        )

    def gone(self) -> None:
        """Print that the `--keep` cluster has stopped."""
        self._print("\n    The cluster has stopped, and its data was deleted.")

    def next_commands(self, lead: str, commands: Iterable[tuple[str, str]]) -> None:
        """Print commands to try next, each on its own line for easy copying."""
        self._print(f"\n  {escape(lead)}\n")
        for command, purpose in commands:
            self._print(f"    [dim]# {escape(purpose)}[/]\n    [bold cyan]{escape(command)}[/]")
        self._print("")

    def _print(self, markup: str) -> None:
        self._console.print(Text.from_markup(markup))


def _name(name: str) -> str:
    """Return the markup for the name of a node or client, in its colour and padded to a column."""
    return f"[bold {_COLOURS.get(name, 'white')}]{escape(name.ljust(_NAME_WIDTH))}[/]"


def _ballot(message: dict[str, Any]) -> str:
    """Return the markup for the message's ballot as ROUND.NODE, with the node in its colour."""
    round_number, node = message["ballot"]
    return f"[dim]ballot[/] {round_number}.[{_COLOURS.get(node, 'white')}]{escape(node)}[/]"


def _json(value: Any) -> str:
    return json.dumps(value, ensure_ascii=False)
