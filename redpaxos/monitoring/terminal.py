"""Show the overview of a cluster in a terminal, again and again: `redpaxos status --watch`."""

import time
from collections.abc import Iterator
from contextlib import nullcontext
from typing import Any, NoReturn

from rich.console import Console, Group, RenderableType
from rich.table import Table
from rich.text import Text

from redpaxos.cli.output import print_json, printable
from redpaxos.client import Client
from redpaxos.errors import NotDoneError
from redpaxos.monitoring.overview import Observer

_PAUSE_SECONDS = 1.0
_ROW_COUNT = 20


def watch_cluster(client: Client, cluster: str, timeout: float, *, as_json: bool) -> NoReturn:
    """Draw the overview on the whole screen until Ctrl-C. Without a terminal, print one after the other."""
    console, observer = Console(), Observer(cluster)
    with console.screen() if console.is_terminal and not as_json else nullcontext() as screen:
        while True:
            try:
                overview = observer.overview(client, timeout)
            except NotDoneError as error:
                overview = {"cluster": cluster, "well": False, "line": str(error), "facts": [], "warnings": [], "tables": []}
            if as_json:
                print_json(overview)
            else:
                (console.print if screen is None else screen.update)(Group(*_drawn(overview)))
            time.sleep(_PAUSE_SECONDS)


def _drawn(overview: dict[str, Any]) -> Iterator[RenderableType]:
    yield _text(f"{overview['cluster']}: {overview['line']}", "bold green" if overview["well"] else "bold red")
    yield _text("; ".join((time.strftime("%X"), *overview["facts"])), "dim")
    yield from (_text(warning, "yellow") for warning in overview["warnings"])
    for found in overview["tables"]:
        yield Text.assemble("\n", (found["title"], "bold"), "  ", _text(found["note"], "dim"))
        if found["rows"]:
            table = Table(*found["columns"], box=None, pad_edge=False, header_style="dim")
            for row in found["rows"][:_ROW_COUNT]:
                table.add_row(*map(_text, row))
            yield table


def _text(text: str, style: str = "") -> Text:
    """Return text that neither rich nor the terminal takes for a command."""
    return Text(printable(text), style)
