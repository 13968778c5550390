"""Run the programs in examples/ as processes."""

import os
import subprocess
import sysconfig
from contextlib import contextmanager
from pathlib import Path

from tests.helpers.needs import NODE_PATH

EXAMPLES = Path(__file__).resolve().parents[3] / "examples"
ENVIRONMENT = os.environ | {
    "PATH": sysconfig.get_path("scripts") + os.pathsep + os.environ["PATH"],
    "NODE_PATH": NODE_PATH,
}
ENVIRONMENT["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"  # The plugins of this environment take a second to import.
NODE = """
import sys, redpaxos
name, directory, url = sys.argv[1:]
redpaxos.serve(name, redis=url, cluster="demo", members="n1,n2,n3", data_dir=directory).wait()
"""


def run(*command):
    return subprocess.run(command, cwd=EXAMPLES, env=ENVIRONMENT, capture_output=True, text=True, check=False)


@contextmanager
def running(*command):
    with subprocess.Popen(command, cwd=EXAMPLES, env=ENVIRONMENT, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()
