"""Earlier releases beside this one: their real wheels, as nodes and as clients.

The fixture `releases` has them by number.

    cluster.start("n1", release=releases[3])
    with releases[3].client(cluster) as old:
        old("lock = client.lock('door'); lock.acquire()")
        assert old("lock.token") > 0

Each wheel lies in tests/compatibility/release_N/, beside stores that it wrote.
"""

import json
import marshal
import subprocess
import sys
import zipfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from tests.helpers.cluster import Cluster

EARLIER = (1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13)

# Runs each line of its input, and answers with the value of the last expression or with the error.
_INTERPRETER = """
import ast, json, marshal, sys, traceback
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
            answer = "", marshal.dumps(value).hex()
        except Exception as error:
            answer = type(error).__name__, traceback.format_exc()
        print(json.dumps(answer), file=answers, flush=True)
"""


def wheel_of(number: int) -> Path:
    """Return the wheel of an earlier release.

    Its name may not tell the release, because that of release 4 calls itself 0.3.0.
    """
    (wheel,) = (Path(__file__).parents[1] / "compatibility" / f"release_{number}").glob("*.whl")
    return wheel


class OldClientError(Exception):
    """An old client raised an exception. The message begins with the name of its class."""


class OldClient:
    """A program of an earlier release that runs what a test tells it, with the names `redpaxos` and `client`."""

    def __init__(self, process: "subprocess.Popen[str]") -> None:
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
        # Tests call this from several threads, in which Python 3.11.2 cannot parse literals concurrently.
        return marshal.loads(bytes.fromhex(text))


class Release:
    """An earlier release, unpacked where nothing else finds it. It uses the libraries of this environment."""

    def __init__(self, number: int, directory: Path) -> None:
        zipfile.ZipFile(wheel_of(number)).extractall(directory)
        self.number = number
        self._directory = directory
        # What to put before a command. Without PYTHONSAFEPATH the present directory would come first, and in it this
        # release.
        self.prefix = ("env", f"PYTHONPATH={directory}", "PYTHONSAFEPATH=1")

    @contextmanager
    def client(self, cluster: "Cluster") -> Iterator[OldClient]:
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
