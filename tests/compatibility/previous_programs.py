"""`python -m tests.compatibility.previous_programs [TEST ...]`: run the previous release's manual and examples.

That release's own tests run them, so the arguments are paths of that commit. Its files are extracted without its
package, so that every process imports today's.
"""

import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from tests.helpers.needs import NODE_PATH
from tests.helpers.releases import PACKAGE, ROOT, extract

PROGRAMS = (
    "tests/project/manual/test_blocks.py::test_each_block_prints_what_its_page_says",
    "tests/project/manual/test_blocks.py::test_the_tests_on_the_pages_pass",
    "tests/project/examples",
)
# The tests of behaviour that the changelog lists as changed.
CHANGED: tuple[str, ...] = (
    # It passes `backup --require-quorum`.
    "tests/project/examples/test_nats.py::test_six_actors_survive_their_broker_and_are_restored_on_redis",
)
# Where the internal modules are now that the helpers of those tests import. The first match wins.
MOVED = {
    r"paxos\.context(?= import (STANDARD_MACHINES|Machines)(, Machines)?$)": "machines.standard",
    r"paxos\.machines\.kv\.messages": "protocol.messages.keys",
    r"paxos\.machines(?!\.port)": "machines",
    r"paxos\.membership\.ephemeral": "protocol.ephemeral",
    r"paxos\.storage": "protocol.store",
    r"paxos\.replica": "replica.execution",
    r"paxos\.(requests|scrub)": r"replica.\1",
    r"paxos\.(?!consensus|context|election|machines|membership|rollback_detection)(\w+)": r"protocol.\1",
}


def adapt_helpers(tree: Path) -> None:
    """Let the tests find the moved modules. The manual and the examples stay as they were released."""
    for path in (tree / "tests").rglob("*.py"):
        text = path.read_text()
        for old, new in MOVED.items():
            text = re.sub(rf"\bredpaxos\.{old}", f"redpaxos.{new}", text, flags=re.MULTILINE)
        path.write_text(text)


def main(tests: list[str], tree: Path) -> int | str:
    """Return pytest's exit code, or a message."""
    extract(tree, *(f":(exclude){path}" for path in PACKAGE))
    adapt_helpers(tree)
    environment = os.environ | {"PYTHONPATH": str(tree), "NODE_PATH": NODE_PATH}
    environment.pop("PYTHONUNBUFFERED", None)  # As for today's manual (tests/project/manual/reader.py).
    probe = [sys.executable, "-c", "import redpaxos; print(redpaxos.__path__[0])"]
    package = subprocess.check_output(probe, cwd=tree, env=environment, text=True).strip()
    if Path(package).resolve() != ROOT / "redpaxos":
        return f"error: the programs would import {package}: install {ROOT} with `pip install -e` instead"

    def run(*options: str) -> int:
        deselected = [f"--deselect={test}" for test in CHANGED]
        command = [sys.executable, "-m", "pytest", "--quiet", *options, *deselected, *(tests or PROGRAMS)]
        return subprocess.run(command, cwd=tree, env=environment, check=False).returncode

    code = run("-n", os.environ.get("WORKERS", "0"), "--dist", "loadfile", "--no-loadscope-reorder")
    # A released test cannot be fixed if it is sensitive to load. A real break fails again when it runs alone.
    return run("--last-failed") if code == pytest.ExitCode.TESTS_FAILED else code


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="previous-") as temporary:
        sys.exit(main(sys.argv[1:], Path(temporary).resolve()))
