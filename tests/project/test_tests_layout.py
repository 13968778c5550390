"""The tests mirror the package, and each test module can be moved or deleted alone. See tests/README.md."""

import ast
import re
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
TESTS = ROOT / "tests"
CORE = ("paxos", "actors", "transport")
OTHER_FOLDERS = {"cluster", "compatibility", "helpers", "project", "verification"}


def top_folders():
    """Return the folders that hold source files. A checkout may keep others, with nothing but cached bytecode."""
    return {path.name for path in TESTS.iterdir() if path.is_dir() and any(path.rglob("*.py"))}


def imported_tests(source):
    """Return what the source imports from test modules and conftest.py files."""
    names = []
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            names += [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            names += [f"{node.module}.{alias.name}" for alias in node.names]
    return [name for name in names if re.match(r"tests\.(\w+\.)*(test_|conftest\b)", name)]


def test_the_top_has_no_test_or_helper():
    files = [path.name for path in TESTS.glob("[!.]*") if path.is_file()]
    assert [name for name in files if name.endswith(".py")] == ["conftest.py"]


def test_each_package_has_a_folder_of_tests():
    packages = [path.parent.name for path in ROOT.glob("redpaxos/*/__init__.py")]
    packages += [path.parent.relative_to(ROOT) for part in CORE for path in (ROOT / part).rglob("__init__.py")]
    assert packages
    assert [package for package in packages if not any((TESTS / package).rglob("test_*.py"))] == []


def test_every_other_folder_is_one_that_the_map_names():
    assert top_folders() - {path.stem for path in (ROOT / "redpaxos").iterdir()} == OTHER_FOLDERS


@pytest.mark.slow
def test_no_module_imports_a_test_module_or_a_conftest():
    imports = [
        f"{path.relative_to(ROOT)} imports {name}"
        for folder in ("tests", "benchmarks", "docs")
        for path in (ROOT / folder).rglob("*.py")
        for name in imported_tests(path.read_bytes())
    ]
    assert imports == [], "move the shared code into a helper module"


@pytest.mark.parametrize(
    "source",
    [
        "import tests.kv.test_kv",
        "from tests.kv import test_kv",
        "from tests.kv.test_kv import KEY",
        "def late():\n    from tests.conftest import redis_server",
    ],
)
def test_each_form_of_such_an_import_is_found(source):
    assert imported_tests(source)
