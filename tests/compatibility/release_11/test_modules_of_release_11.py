"""The modules of 0.11.0 have moved, but their names still import, and pickles that contain those names still load."""

import pickle
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from redpaxos import actors, textbook
from redpaxos.storage.base import StorageError
from tests.helpers.releases import wheel_of


def test_both_public_modules_export_the_same_objects():
    assert [getattr(textbook, name) for name in textbook.__all__] == [getattr(actors, name) for name in actors.__all__]


def test_a_pickle_that_the_release_has_written_loads():
    ballot = (1, "p1")
    header = ("p1", ballot, "value")
    assert pickle.loads(Path(__file__).with_name("actors.pickle").read_bytes()) == [  # noqa: S301
        actors.Prepare(*header),
        actors.Promise(*header, ((0, ballot, "blue"),)),
        actors.Accept(*header, 0, "blue"),
        actors.Accepted(*header, range(1)),
        actors.Nack(*header, ballot),
        actors.Decided(*header, 0, "blue"),
        *(actors.Acceptor, actors.Proposer, actors.Learner, actors.Network, actors.redis_network, StorageError),
    ]


@pytest.mark.slow
def test_every_module_name_without_a_file_imports_without_a_warning_and_loads_no_file_twice():
    with zipfile.ZipFile(wheel_of(11)) as wheel:
        files = [name for name in wheel.namelist() if name.endswith(".py")]
    moved = [file for file in files if not (Path(__file__).parents[3] / file).exists()]
    names = sorted(
        (file.removesuffix(".py").removesuffix("/__init__").replace("/", ".") for file in moved), reverse=True
    )
    assert "redpaxos.node.member" in names
    program = f"import importlib\nfor name in {names}: assert importlib.import_module(name).__name__ != name, name"
    subprocess.run([sys.executable, "-W", "error", "-c", program], check=True)
