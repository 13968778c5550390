"""The previous release, taken from git, as nodes and as clients.

A test that uses the fixture `previous_release` or `release_14` declares `@pytest.mark.needs("previous release")`.

    cluster.start("n1", release=previous_release)
    with previous_release.client(cluster) as old:
        old("lock = client.lock('door'); lock.acquire()")
        assert old("lock.token") > 0
"""

import ast
import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from tests.helpers.cluster import Cluster

VERSION = "0.15.0"
COMMIT = "ff16c9d60fa78dff66017cadc8e3e7431529e62b"
COMMIT_OF_14 = "b9a19dcfa5c590dd29e9881381a4c6cfa819f11c"
"""0.14.0, the last version with the former worker and a cluster version below 0.15. It is an ancestor of COMMIT."""

MINOR = int(VERSION.split(".")[1])
ROOT = Path(__file__).resolve().parents[2]
PACKAGE = ("redpaxos", "actors", "transport")

# Runs each line of its input, and answers with the value of the last expression or with the error.
_INTERPRETER = """
import ast, json, sys, traceback
import redpaxos

folder, url, cluster = sys.argv[1:]
assert redpaxos.__file__.startswith(folder), redpaxos.__file__
answers, sys.stdout = sys.stdout, sys.stderr
with redpaxos.connect(url, cluster=cluster) as client:
    names = {"redpaxos": redpaxos, "client": client}
    for line in sys.stdin:
        try:
            code = ast.parse(json.loads(line))
            last = code.body.pop().value if isinstance(code.body[-1], ast.Expr) else ast.Constant(None)
            exec(compile(code, "<test>", "exec"), names)
            value = ast.literal_eval(repr(eval(ast.unparse(last), names)))
            answer = "", repr(value)
        except Exception as error:
            answer = type(error).__name__, traceback.format_exc()
        print(json.dumps(answer), file=answers, flush=True)
"""


def extract(into: Path, *pathspecs: str, commit: str = COMMIT) -> None:
    """Extract these files of a release, or all of them, into an existing directory."""
    archive = subprocess.check_output(["git", "archive", commit, *pathspecs], cwd=ROOT)
    subprocess.run(["tar", "-xf", "-", "-C", into], input=archive, check=True)


class OldClientError(Exception):
    """An old client raised an exception. The message begins with the name of its class."""


class OldClient:
    """A program of the previous release that runs what a test tells it, with the names `redpaxos` and `client`."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process

    def __call__(self, code: str, **values: object) -> Any:
        """Run statements, and return the value of the last one.

        That value and the named ones have to be literals. Names last.
        """
        lines = [*(f"{name} = {value!r}" for name, value in values.items()), code]
        print(json.dumps("\n".join(lines)), file=self.process.stdin, flush=True)
        answer = self.process.stdout.readline()
        assert answer, f"the old client ended with {self.process.wait()}"
        error, text = json.loads(answer)
        if error:
            raise OldClientError(f"{error}\n{text}")
        return ast.literal_eval(text)


class Release:
    """An earlier release, unpacked where nothing else finds it. It uses the libraries of this environment."""

    def __init__(self, directory: Path, commit: str = COMMIT) -> None:
        linked = ("paxos",) if commit == COMMIT_OF_14 else ()  # That folder was still outside the package.
        extract(directory, *PACKAGE, *linked, commit=commit)
        self._directory = directory
        # What to put before a command. Without PYTHONSAFEPATH the present directory would come first, and in it this
        # release.
        self.prefix = ("env", f"PYTHONPATH={directory}", "PYTHONSAFEPATH=1")

    @contextmanager
    def client(self, cluster: Cluster) -> Iterator[OldClient]:
        """Start a client of this release. It is killed at the end, so the locks that it still holds have to expire."""
        command = [
            *self.prefix,
            sys.executable,
            "-c",
            _INTERPRETER,
            str(self._directory),
            cluster.server.unix_url,
            cluster.name,
        ]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
            try:
                yield OldClient(process)
            finally:
                process.kill()
