"""The pytest plugin that selects among the previous release's tests, and checks which package they import."""

import filecmp
import importlib
import pkgutil
import sys
from functools import cache
from pathlib import Path
from types import ModuleType

import pytest

import redpaxos
from tests.compatibility.previous.release import ROOT, CompatibilityError, Release, read_release
from tests.compatibility.previous.selection import public_tests, read_api


@cache
def selected(tree: Path) -> tuple[list[str], list[str]]:
    """Return the ids of the release's programs, and those of its public tests."""
    release = read_release()
    api = read_api((tree / "docs/drawing/public_api.py").read_text(encoding="utf-8"))
    tests = [
        f"{file}::{test}"
        for file in _expand(tree, release.tests)
        for test in public_tests((tree / file).read_text(encoding="utf-8"), api)
    ]
    return _expand(tree, release.programs), tests


def files_to_run(tree: Path, release: Release, *, only_changed: bool = False) -> list[str]:
    """Return the files that have a selected test. No other is imported, so its private imports may fail.

    `only_changed` leaves out the tests whose file this checkout has unchanged, and so runs itself.
    """
    programs, tests = selected(tree)
    if only_changed:
        tests = [test for test in tests if not _is_unchanged(tree, test.partition("::")[0])]
    files = dict.fromkeys(test.partition("::")[0] for test in (*programs, *tests))
    return [file for file in files if file not in release.excluded_ids]


def _is_unchanged(tree: Path, file: str) -> bool:
    return (ROOT / file).exists() and filecmp.cmp(tree / file, ROOT / file, shallow=False)


def _expand(tree: Path, patterns: list[str]) -> list[str]:
    ids = []
    for pattern in patterns:
        path, separator, test = pattern.partition("::")
        files = [file for file in sorted(tree.glob(path)) if test in file.read_text(encoding="utf-8")]
        if not files:
            raise CompatibilityError(f"release.toml lists {pattern}, which the release does not have")
        ids += [f"{file.relative_to(tree)}{separator}{test}" for file in files]
    return ids


def require_this_package(file: str) -> None:
    """Require that a process has imported redpaxos from this checkout."""
    if Path(file).resolve().parent != ROOT / "redpaxos":
        raise CompatibilityError(f"the tests would import {file}: install {ROOT} with `pip install -e` instead")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--slow", action="store_true", help="run the slow public tests instead of the others")


def pytest_load_initial_conftests() -> None:
    """Provide the former private names, so that a helper's import does not cost a file its public tests."""
    for former, current in read_release().renamed.items():
        target = pkgutil.resolve_name(current)
        if isinstance(target, ModuleType):
            sys.modules[former] = target
        parent, _, name = former.rpartition(".")
        setattr(importlib.import_module(parent), name, target)


def pytest_sessionstart() -> None:
    require_this_package(redpaxos.__file__)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    programs, tests = map(set, selected(config.rootpath))
    excluded = read_release().excluded_ids
    runs_slow = config.getoption("--slow")

    def is_run(item: pytest.Item) -> bool:
        function = item.nodeid.partition("[")[0]
        file, outermost, *_ = function.split("::")
        ids = {file, f"{file}::{outermost}", function, item.nodeid}
        if ids & excluded:
            return False
        if ids & programs:
            return not runs_slow
        is_slow = item.get_closest_marker("slow") is not None
        return bool(ids & tests) and is_slow == runs_slow

    config.hook.pytest_deselected(items=[item for item in items if not is_run(item)])
    items[:] = filter(is_run, items)
