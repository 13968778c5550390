"""The generated references follow the definitions in the code."""

import click
import pytest

from docs.drawing.reference import field_docs, pages
from redpaxos.admin.report import NodeStatus, Report, Server
from redpaxos.admin.status import ClusterStatus
from redpaxos.cli import cli
from redpaxos.gateway.serving import monitoring
from redpaxos.node import metrics


@pytest.mark.parametrize("kind", [ClusterStatus, NodeStatus, Server, Report])
def test_every_status_field_has_a_docstring(kind):
    assert [name for name, text in field_docs(kind).items() if not text] == []


def test_the_status_page_shows_the_docstrings():
    assert field_docs(Report)["known_end"] in pages()["status"]


@pytest.mark.parametrize("module", [metrics, monitoring], ids=["node", "gateway"])
def test_a_new_metric_appears_with_its_type_label_and_help(module, monkeypatch):
    monkeypatch.setitem(module.METRICS, "pings_total", ("counter", "peer", "Pings sent."))
    assert f"`{module.PREFIX}pings_total` (counter, by `peer`)\n   Pings sent." in pages()["metrics"]


def test_a_new_command_appears_with_its_options(monkeypatch):
    command = click.Command("scan", params=[click.Option(["--glob"], help="Such as *.txt or `a*`.")])
    monkeypatch.setitem(cli.commands["kv"].commands, "scan", command)
    page = pages()["command-line"]
    assert "redpaxos kv scan [OPTIONS]" in page
    assert "``--glob TEXT``\n   Such as \\*.txt or `a*`." in page
