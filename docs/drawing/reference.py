"""Generate the references from the code.

The site's pages are reStructuredText, which conf.py writes to docs/reference/. The tables of commands and metrics in
docs/reference.md are committed: `python -m docs.drawing.reference` updates them.
"""

import ast
import inspect
import re
from collections.abc import Iterable, Iterator
from itertools import pairwise
from pathlib import Path
from textwrap import dedent, indent

import click

from docs.drawing.public_api import API_PAGES, Page
from redpaxos.admin.report import NodeStatus, Report, Server
from redpaxos.admin.status import ClusterStatus
from redpaxos.cli import cli
from redpaxos.cli.actor_process import monitoring as worker_monitoring
from redpaxos.gateway.serving import monitoring
from redpaxos.node import metrics

MANUAL_PAGE = Path(__file__).resolve().parent.parent / "reference.md"
_GENERATED_TABLE = re.compile(r"^(<!-- generated: (.+) -->\n\n)(?:\|.*\n)+", re.MULTILINE)
# Longer than any command's first sentence, so that Click does not shorten it.
_SUMMARY_CHARACTERS = 200


def main() -> None:
    """Update the tables in docs/reference.md."""
    MANUAL_PAGE.write_text(with_current_tables(MANUAL_PAGE.read_text(encoding="utf-8")), encoding="utf-8")


def with_current_tables(page: str) -> str:
    """Return a Markdown page in which each table below a `generated` comment is generated again."""
    tables = {
        "commands": _markdown_table(("command", "subcommands", "what it does"), _command_rows()),
        "node metrics": _markdown_table(("metric", "type", "meaning"), _metric_rows(metrics.METRICS)),
        "worker metrics": _markdown_table(("metric", "type", "meaning"), _metric_rows(worker_monitoring.METRICS)),
        "gateway metrics": _markdown_table(("metric", "type", "meaning"), _metric_rows(monitoring.METRICS)),
    }
    return _GENERATED_TABLE.sub(lambda found: found[1] + tables[found[2]], page)


def pages() -> dict[str, str]:
    """Return the text of each generated page, by name."""
    parts = {"api": _api(), "command-line": _command_line(), "metrics": _metrics(), "status": _status()}
    parts |= {page.module: _module(page) for page in API_PAGES}
    return {name: "\n\n".join(paragraphs) + "\n" for name, paragraphs in parts.items()}


def field_docs(kind: type) -> dict[str, str]:
    """Return the docstring of each field of a class, or an empty string if it has none."""
    docs = dict.fromkeys(inspect.get_annotations(kind), "")
    (definition,) = ast.parse(inspect.getsource(kind)).body
    for statements in pairwise(definition.body):
        match statements:
            case ast.AnnAssign(ast.Name(name)), ast.Expr(ast.Constant(str(text))):
                docs[name] = inspect.cleandoc(text).replace("\n", " ").strip()
    return docs


def _command_rows() -> Iterator[tuple[str, ...]]:
    for name, command in cli.commands.items():
        subcommands = ", ".join(f"`{each}`" for each in getattr(command, "commands", ()))
        yield f"`{name}`", subcommands, command.get_short_help_str(_SUMMARY_CHARACTERS)


def _metric_rows(table: dict[str, tuple[str, str, str]]) -> Iterator[tuple[str, ...]]:
    for name, (kind, label, text) in table.items():
        yield f"`{name}`", f"{kind}, by {label}" if label else kind, text


def _markdown_table(header: tuple[str, ...], rows: Iterable[tuple[str, ...]]) -> str:
    first, *others = (f"| {' | '.join(cells)} |\n" for cells in (header, *rows))
    return first + "|---" * len(header) + "|\n" + "".join(others)


def _api() -> Iterator[str]:
    yield _heading("Python API", 0)
    yield "In the examples, `cluster` is a connected client. Modules that the manual does not name are internal."
    yield _table(("Topic", "Module"), ((f":doc:`{page.module}`", f"`{page.module}`") for page in API_PAGES))
    yield ".. toctree::\n   :hidden:"
    yield "\n".join(f"   {page.module}" for page in API_PAGES)


def _module(page: Page) -> Iterator[str]:
    yield _heading(page.topic, 0)
    yield f"Module `{page.module}`"
    if not page.names:
        yield f".. automodule:: {page.module}"
        return
    if page.shows_docstring:
        yield f".. automodule:: {page.module}\n   :no-members:\n   :no-inherited-members:"
    if page.is_alias:
        return
    for name, member in page.members().items():
        directive = "autoclass" if inspect.isclass(member) else "autofunction"
        yield f".. {directive}:: {page.module}.{name}"


def _command_line() -> Iterator[str]:
    yield _heading("Command line", 0)
    yield from _command(click.Context(cli, info_name="redpaxos", **cli.context_settings), 0)


def _command(context: click.Context, depth: int) -> Iterator[str]:
    """Yield a command's help, and then a section for each subcommand."""
    command = context.command
    yield _code(" ".join([context.command_path, *command.collect_usage_pieces(context)]))
    yield from _help(command.help or "")
    for option, text in filter(None, (parameter.get_help_record(context) for parameter in command.params)):
        yield f"``{option}``\n   {_escaped(text)}"
    yield from _help(command.epilog or "")
    for name, child in sorted(getattr(command, "commands", {}).items()):
        child_context = click.Context(child, context, name, **child.context_settings)
        yield _heading(child_context.command_path, depth + 1)
        yield from _command(child_context, depth + 1)


def _help(text: str) -> Iterator[str]:
    """Yield the paragraphs of a help text. Click marks preformatted ones with a backspace."""
    for paragraph in inspect.cleandoc(text).partition("\f")[0].split("\n\n"):
        _, mark, lines = paragraph.partition("\b\n")
        yield _code(dedent(lines)) if mark else _escaped(paragraph)


def _metrics() -> Iterator[str]:
    yield _heading("Prometheus metrics", 0)
    yield "With `--http`, nodes, workers and gateways serve these at `/metrics`, with the standard `process_*` metrics."
    yield _heading("Node metrics", 1)
    yield (
        "A node exports only the metrics of its roles. Counters also reset when a node restarts within its process, "
        "as it does after a membership change."
    )
    yield from _metric_list(metrics.PREFIX, metrics.METRICS)
    yield _heading("Worker metrics", 1)
    yield from _metric_list(worker_monitoring.PREFIX, worker_monitoring.METRICS)
    yield _heading("Gateway metrics", 1)
    yield from _metric_list(monitoring.PREFIX, monitoring.METRICS)


def _metric_list(prefix: str, table: dict[str, tuple[str, str, str]]) -> Iterator[str]:
    for name, (kind, label, text) in table.items():
        details = f"{kind}, by `{label}`" if label else kind
        yield f"`{prefix}{name}` ({details})\n   {_escaped(text)}"


def _status() -> Iterator[str]:
    yield _heading("Status fields", 0)
    for title, kind in {"Cluster": ClusterStatus, "Node": NodeStatus, "Redis server": Server}.items():
        yield _heading(title, 1)
        yield inspect.getdoc(kind) or ""
        yield _field_table(field_docs(kind))
    yield _heading("Actor", 1)
    yield "An object in a node's `actors`. An actor has only the fields of its role. A proposer is also a learner."
    merged = ("node", "actors", "answers", "members")
    yield _field_table({name: text for name, text in field_docs(Report).items() if name not in merged})


def _field_table(docs: dict[str, str]) -> str:
    return _table(("Field", "Meaning"), ((f"`{name}`", text) for name, text in docs.items()))


def _table(header: tuple[str, str], rows: Iterable[tuple[str, str]]) -> str:
    lines = [f"   * - {left}\n     - {right}" for left, right in (header, *rows)]
    return ".. list-table::\n   :header-rows: 1\n\n" + "\n".join(lines)


def _heading(title: str, depth: int) -> str:
    return f"{title}\n{'=-~^'[depth] * len(title)}"


def _code(text: str) -> str:
    return ".. code-block:: none\n\n" + indent(text, "   ")


def _escaped(text: str) -> str:
    """Return plain text as one line in which only backquotes are markup."""
    return re.sub(r"(`[^`]+`)|[\\*|_:`]", lambda found: found[1] or f"\\{found[0]}", " ".join(text.split()))


if __name__ == "__main__":
    main()
