"""Do what a page says, from top to bottom, in an empty directory, with a real server and a new cluster.

The server is not on port 6379, so the URL is replaced in the text, and `redis-cli` is a script on the PATH that adds
the port. A page's `redpaxos gateway` gets a free number in place of 6380.

The README, and any page that starts Redis itself, gets no server and no cluster but those that its commands start.
"""

import os
import re
import shlex
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from itertools import islice
from pathlib import Path

import redpaxos
from redpaxos.admin.health import Health
from redpaxos.node import Node, NodeConfig, disk_stores
from redpaxos.protocol.groups import decree_name, is_decree
from redpaxos.protocol.published.parsing import Proposal, parse_request
from redpaxos.protocol.values import Command
from redpaxos.simulation.linearizability.history import read_history
from redpaxos.transport.open import open_transport
from tests.helpers.cluster import is_settled
from tests.helpers.histories import DECREE, LOG, Chronicle, label_of
from tests.helpers.servers import RedisServer, free_port
from tests.project.manual.pages import Block
from tests.project.manual.pages import blocks as blocks_of

WRITTEN_URL = "redis://localhost:6379"
_WRITTEN_PORT = re.compile(r"(?:(?<=127\.0\.0\.1:)|(?<=-p ))6380\b")
_MEMBERS = ("n1", "n2", "n3")
# These pages tell their reader to start the README's actors.
_ON_ACTORS = ("docs/tutorial.md", "docs/json-channels.md", "docs/json-reads.md")
_HERE = Path(__file__).resolve().parent
_READY_SECONDS = _BLOCK_SECONDS = _SILENCE_SECONDS = 60.0
_SUBSCRIBED_LINES = 3
_MARK = "-- next command --"
_JOB = re.compile(r"(?<= )%\d+(?= %|$)", re.MULTILINE)

# What differs from run to run: who led at which ballot and slot, ids that were drawn, the width of columns.
_VARYING = (
    (re.compile(r"\(integer\) |\(nil\)"), ""),
    (re.compile(r'\[\d+,"n\d"\]'), "[BALLOT]"),
    (re.compile(r"\(\d+, 'n\d'\)"), "(BALLOT)"),
    (re.compile(r"\b\d+\.n\d\b"), "BALLOT"),
    (re.compile(r'"slot":\d+'), '"slot":SLOT'),
    (re.compile(r"\b[0-9a-f]{32}\b"), "ID"),
    (re.compile(r"n\d (leads|is the leader)"), "LEADER leads"),
    (
        re.compile(r"(n\d\s+acceptor,proposer)\s+(following|leading)\s+n\d\s+BALLOT\s+\d+"),
        r"\1 PHASE LEADER BALLOT SLOT",
    ),
    (re.compile(r"[ \t]+"), " "),
    (re.compile(r" $", re.MULTILINE), ""),
)


def comparable(text: str) -> str:
    """The text without what differs from run to run."""
    for pattern, replacement in _VARYING:
        text = pattern.sub(replacement, text)
    return text.strip()


def matches(expected: str, printed: str) -> bool:
    """Return whether a block printed what its page shows.

    There `…` stands for any part of a line, or alone for any lines.
    """
    lines = comparable(expected).splitlines()
    pattern = "".join(
        r"(?:.*\n)*" if line.strip() == "…" else re.escape(line).replace("…", ".*") + r"\n" for line in lines
    )
    return re.fullmatch(pattern, "".join(f"{line}\n" for line in comparable(printed).splitlines())) is not None


class Reader:
    """Run the blocks of one page in their order; use it in a `with` statement."""

    def __init__(self, directory: Path, *, is_recorded: bool, python: str = sys.executable) -> None:
        """The blocks use the redpaxos that is installed for this `python`."""
        self._python = python
        self._held = ExitStack()
        # It runs only for a page that assumes a server. Any other page starts its own on this port.
        self.server = server = RedisServer()
        self._held.push(server)
        self._directory = directory
        self._port_number = free_port()
        self._nodes: list[subprocess.Popen[str]] = []
        self._nodes_here: list[Node] = []
        self._listeners: list[subprocess.Popen[str]] = []
        self._exports: list[str] = []
        # What went through the JSON channel, with the group that it was for.
        self._published: list[tuple[str, Command | None]] = []
        scripts = directory / "bin"
        scripts.mkdir()
        (scripts / "redis-cli").write_text(f'#!/bin/sh\nexec {shutil.which("redis-cli")} -p {server.port} "$@"\n')
        (scripts / "redis-cli").chmod(0o755)
        ours = {name: value for name, value in os.environ.items() if not name.startswith("REDPAXOS_")}
        ours.pop("PYTHONUNBUFFERED", None)  # With it, another thread's log line can split the line of a print().
        path = os.pathsep.join((str(scripts), str(Path(python).parent), ours["PATH"]))
        self._environment = ours | {"PATH": path}
        self._histories = directory / "histories"
        self._histories.mkdir()
        # What a block starts is recorded, and the nodes are not.
        recorded = os.pathsep.join(map(str, (_HERE / "recorded", _HERE.parents[2])))
        self._recorded = self._environment | {"PYTHONPATH": recorded, "TEST_HISTORIES": str(self._histories)}
        if not is_recorded:
            self._recorded = self._environment

    def __enter__(self) -> Reader:
        return self

    def __exit__(self, *error: object) -> None:
        for process in (*self._nodes, *self._listeners):
            process.kill()
            process.communicate()
        for node in self._nodes_here:
            node.stop()
        self._held.close()

    def read(self, blocks: Sequence[Block]) -> Iterator[tuple[Block, str, str]]:
        """Each block that is run, what it should print, and what it printed."""
        self._supply(blocks)
        listening: Block | None = None
        for block, following in zip(blocks, [*blocks[1:], None], strict=True):
            match block.language, block.mark:
                case _, "file":
                    (self._directory / block.argument).parent.mkdir(parents=True, exist_ok=True)
                    (self._directory / block.argument).write_text(self._replaced(block.text), encoding="utf-8")
                    continue
                case _ if not block.is_run:
                    continue
                case "console", "server":
                    yield self._start_server(block)
                case "console", "nodes":
                    yield self._start_nodes(block)
                case "console", "listens":
                    self._listen(block)
                    listening = block
                    continue
                case "console", _:
                    yield self._run_console(block)
                case "python", _:
                    yield self._run_python(block, following)
            if listening is not None:
                yield self._received(listening, following)
                listening = None

    def chronicle(self) -> Chronicle:
        """What all clients were told by now, whichever process they lived in."""
        made = Chronicle()
        for group, command in self._published:
            assert command is not None, "a question has no history"
            area, asked = (f"{DECREE}/{decree_name(group)}", "decide") if is_decree(group) else (LOG, "propose")
            made.begin("redis-cli", area, (asked, label_of(command.id, command.value)), invoked=0)
        for history in self._histories.iterdir():
            made.take_in(read_history(history.read_bytes().splitlines()))
        return made

    def _supply(self, blocks: Sequence[Block]) -> None:
        """Start what a page may assume that its reader has from the README."""
        if any(block.page == "README.md" or block.mark == "server" for block in blocks):
            return
        self.server.start()
        if any(block.page in _ON_ACTORS for block in blocks):
            (actors,) = (block for block in blocks_of("README.md") if "actor run acceptor" in block.text)
            _, expected, printed = self._start_nodes(actors)
            assert matches(expected, printed), printed
            self._await_leader(len(self._nodes))
        elif not any(block.mark == "nodes" and "node run n1 " in block.text for block in blocks):
            self._start_cluster()

    def _start_server(self, block: Block) -> tuple[Block, str, str]:
        """Run the page's own command for Redis, on a free port."""
        ((command, _),) = block.commands()
        words = shlex.split(command)
        words[words.index("6379")] = str(self.server.port)
        process = subprocess.Popen(words, env=self._environment, cwd=self._directory, stdout=subprocess.PIPE, text=True)
        self._held.enter_context(process)
        self._held.callback(process.kill)
        ready = "…Ready to accept connections…\n"
        return block, ready, _await_lines(process, ready)

    def _start_cluster(self) -> None:
        """Start three nodes in this process, which spares each page the start of three interpreters."""
        for name in _MEMBERS:
            config = NodeConfig(name, "demo", _MEMBERS)
            (self._directory / "data" / name).mkdir(parents=True)
            self._nodes_here.append(
                Node(config, open_transport(self.server.url), disk_stores(self._directory / "data" / name, config))
            )
            self._nodes_here[-1].start()
        self._await_leader(len(_MEMBERS))

    def _start_nodes(self, block: Block) -> tuple[Block, str, str]:
        """Leave each command in the background once it has printed its lines.

        Wait for a leader if the block starts the cluster.
        """
        output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        self._exports += [self._replaced(command) for command, _ in block.commands() if command.startswith("export ")]
        commands = [(command, lines) for command, lines in block.commands() if not command.startswith("export ")]
        scripts = [
            "\n".join([*self._exports, f"exec {self._replaced(command).removesuffix(' &')}"]) for command, _ in commands
        ]
        started = [
            subprocess.Popen(["bash", "-c", script], env=self._environment, cwd=self._directory, **output)
            for script in scripts
        ]
        self._nodes += started
        expected = [self._replaced(line) for _, line in commands]
        heard = "".join(map(_await_lines, started, expected, strict=False))
        # The README tells its reader to wait only until the nodes are up.
        if "node run n1 " in block.text and block.page != "README.md":
            self._await_leader(len(started))
        return block, "".join(expected), heard

    def _await_leader(self, node_count: int) -> None:
        """What follows is compared word for word, so it begins when all is well."""
        deadline = time.monotonic() + _READY_SECONDS
        with redpaxos.connect(self.server.url, cluster="demo") as client:
            while (
                not Health(reports := client.status(timeout=0.2)).healthy
                or len({report["node"] for report in reports}) < node_count
                or not is_settled(reports, ())
            ):
                assert time.monotonic() < deadline, reports

    def _listen(self, block: Block) -> None:
        ((command, _),) = block.commands()
        self._listeners.append(
            subprocess.Popen(
                command.split(), env=self._environment, cwd=self._directory, stdout=subprocess.PIPE, text=True
            )
        )
        channel_count = len(command.partition("SUBSCRIBE")[2].split()) or 1
        self._heard = _lines(self._listeners[-1], _SUBSCRIBED_LINES * channel_count)

    def _received(self, block: Block, following: Block | None) -> tuple[Block, str, str]:
        """What the listener has heard by now: as much as it should hear."""
        ((_, expected),) = block.commands()
        if following is not None and following.mark == "heard":
            expected = self._heard + following.text
        return (
            block,
            expected,
            self._heard + _lines(self._listeners[-1], expected.count("\n") - self._heard.count("\n")),
        )

    def _run_console(self, block: Block) -> tuple[Block, str, str]:
        commands = block.commands()
        script = "".join(f"{command}\necho '{_MARK}'\n" for command, _ in commands)
        script = _JOB.sub(lambda job: str(self._job(job[0]).pid), self._replaced(script))
        script = script.replace("$(jobs -p)", " ".join(str(node.pid) for node in self._nodes))
        printed = self._run(["bash", "-c", "\n".join([*self._exports, script])])
        if block.mark == "answered by":
            printed = printed.removesuffix(f"{_MARK}\n")
            own_line_count = printed.rpartition(f"{_MARK}\n")[2].count("\n")
            answer = "".join(commands[-1][1].splitlines(keepends=True)[own_line_count:])
            printed += _await_lines(self._job(block.argument), answer) + f"{_MARK}\n"
        published = [shlex.split(command)[-1] for command, _ in commands if command.startswith("redis-cli PUBLISH")]
        requests = [parse_request(text.encode()) for text in published]
        self._published += [(request.group, request.command) for request in requests if isinstance(request, Proposal)]
        self._exports += [self._replaced(command) for command, _ in commands if command.startswith("export ")]
        return block, "".join(f"{output}{_MARK}\n" for _, output in commands), printed

    def _job(self, number: str) -> subprocess.Popen[str]:
        """Return the background process that the reader's shell calls `%1`, `%2` and so on."""
        return self._nodes[int(number.removeprefix("%")) - 1]

    def _run_python(self, block: Block, following: Block | None) -> tuple[Block, str, str]:
        script = "\n".join([*self._exports, 'exec "$0" -c "$1"'])
        printed = self._run(["bash", "-c", script, self._python, self._replaced(block.text)])
        return (
            block,
            following.text if following is not None and (following.language, following.mark) == ("text", "") else "",
            printed,
        )

    def _run(self, command: list[str]) -> str:
        finished = subprocess.run(
            command,
            env=self._recorded,
            cwd=self._directory,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=_BLOCK_SECONDS,
            check=False,
        )
        return finished.stdout

    def _replaced(self, text: str) -> str:
        return _WRITTEN_PORT.sub(str(self._port_number), text).replace(WRITTEN_URL, self.server.url)


def _await_lines(process: subprocess.Popen[str], expected: str) -> str:
    """Wait until the process has printed these lines, among any others. Return them, or else all that it printed.

    The parts around a line `…` may come in any order, because they may come from different threads.
    """
    parts = re.split(r"(?m)^…\n", expected)
    said = ""
    for line in _output(process) if expected else ():
        said += line
        if all(matches(f"…\n{part}…\n", said) for part in parts):
            return expected
    return said


def _lines(process: subprocess.Popen[str], count: int) -> str:
    """The next lines, or those that there are."""
    return "".join(islice(_output(process), count))


def _output(process: subprocess.Popen[str]) -> Iterator[str]:
    """Line by line; the process is killed where it is silent for too long, so that the test ends with what was said."""
    assert process.stdout is not None
    while True:
        patience = threading.Timer(_SILENCE_SECONDS, process.kill)
        patience.start()
        line = process.stdout.readline()
        patience.cancel()
        if not line:
            return
        yield line
