"""The API reference has every name that users meet, each with a docstring that Sphinx can render and an example that
works.
"""

import ast
import doctest
import inspect
import re
import subprocess
import sys

import pytest

import redpaxos
from docs.drawing.public_api import API_PAGES
from tests.project.manual.api import REFERENCE
from tests.project.manual.pages import ROOT

pytestmark = pytest.mark.slow

pytest_plugins = ["redpaxos.simulation.pytest_plugin"]

NAMES = {
    f"{module.__name__}.{name}": member for module, members in REFERENCE.items() for name, member in members.items()
}
METHODS = {
    f"{path}.{name}": method
    for path, kind in NAMES.items()
    if inspect.isclass(kind)
    for name, method in inspect.getmembers(
        kind, lambda method: inspect.isfunction(method) or isinstance(method, property)
    )
    # The contract's tests are described by their names, and only pytest calls them.
    if not name.startswith(("_", "test_")) and getattr(method, "fget", method).__module__.startswith("redpaxos")
}
EVERYTHING = {module.__name__: module for module in REFERENCE} | NAMES | METHODS
# Inherited methods and those of asyncio repeat a docstring.
DOCSTRINGS = {inspect.cleandoc(member.__doc__): path for path, member in reversed(EVERYTHING.items()) if member.__doc__}


def rendered(docstring):
    """Return the tree of a docstring, with a message in it for each fault."""
    from docutils.core import publish_doctree  # The extra `test` lacks docutils.

    return publish_doctree(docstring, settings_overrides={"report_level": 2, "halt_level": 5, "warning_stream": False})


def nodes_in(tree, *kinds):
    return tree.findall(lambda node: node.tagname in kinds)


@pytest.fixture(scope="module")
def trees():
    return {docstring: rendered(docstring) for docstring in DOCSTRINGS}


def examples(tree):
    """Return the doctests of a docstring, and the code after each `::`."""
    return [node.astext() for node in nodes_in(tree, "doctest_block", "literal_block")]


def test_the_reference_has_all_that_the_package_offers_to_users():
    offered = re.findall(r"^ +(\w+)/? +\* ", redpaxos.__doc__, re.MULTILINE)
    shown = {name.split(".")[1] for member in EVERYTHING.values() if "." in (name := getattr(member, "__module__", ""))}
    shown |= {page.module.split(".")[1] for page in API_PAGES if page.is_alias}
    assert offered
    assert [name for name in offered if name not in shown] == []
    assert [name for name in redpaxos.__all__ if getattr(redpaxos, name) not in NAMES.values()] == []


def test_every_name_and_method_has_a_docstring():
    overrides = {
        path for path in METHODS if path.startswith(("redpaxos.celery", "redpaxos.apscheduler", "redpaxos.redis"))
    }
    assert [path for path, member in EVERYTHING.items() if not member.__doc__ and path not in overrides] == []


def test_every_docstring_can_be_rendered(trees):
    faults = {
        DOCSTRINGS[text]: node.astext() for text, tree in trees.items() for node in nodes_in(tree, "system_message")
    }
    assert faults == {}


def test_every_name_has_an_example_or_stands_in_one_of_its_module(trees):
    missing = []
    for module, members in REFERENCE.items():
        own = {name: examples(trees[inspect.cleandoc(member.__doc__)]) for name, member in members.items()}
        around = " ".join(
            examples(trees[inspect.cleandoc(module.__doc__)]) + [example for each in own.values() for example in each]
        )
        missing += [
            f"{module.__name__}.{name}" for name in members if not own[name] and not re.search(rf"\b{name}\b", around)
        ]
    assert not missing, ", ".join(missing)


def test_every_example_that_is_not_run_is_python(trees):
    for text, tree in trees.items():
        for node in nodes_in(tree, "literal_block"):
            if "+-" not in node.astext():  # A tree of errors.
                ast.parse(node.astext(), DOCSTRINGS[text])


@pytest.mark.parametrize("docstring", [text for text in DOCSTRINGS if ">>>" in text], ids=DOCSTRINGS.get)
def test_each_doctest_prints_what_it_shows(docstring, redpaxos_cluster):
    path = DOCSTRINGS[docstring]
    module = max(
        (module for module in REFERENCE if f"{path}.".startswith(f"{module.__name__}.")),
        key=lambda module: module.__name__,
    )
    names = REFERENCE[module] | {"redpaxos": redpaxos, "cluster": redpaxos_cluster}
    report = []
    doctest.DocTestRunner(verbose=False).run(
        doctest.DocTestParser().get_doctest(docstring, names, path, None, 0), out=report.append
    )
    if report:
        pytest.fail("".join(report), pytrace=False)


@pytest.mark.prove
def test_the_site_builds_without_a_warning(tmp_path):
    """Sphinx is slow; the other tests find most of what it would."""
    command = [sys.executable, "-m", "sphinx", "--quiet", "--fail-on-warning", "--conf-dir", "docs", ".", str(tmp_path)]
    run = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert run.returncode == 0, run.stderr
    assert 'id="redpaxos.Client.propose"' in (tmp_path / "docs" / "reference" / "redpaxos.html").read_text(
        encoding="utf-8"
    )
    overview = (tmp_path / "docs" / "reference.html").read_text(encoding="utf-8")
    assert 'href="../source/redpaxos/admin/status.py.html"' in overview
    assert (tmp_path / "source" / "redpaxos" / "admin" / "status.py.html").exists()


def test_every_signature_can_be_inspected():
    """Frameworks call inspect.signature(), which fails on a name that is imported only for type checkers."""
    callables = {path: getattr(member, "fget", member) for path, member in (NAMES | METHODS).items()}
    signatures = {path: inspect.signature(each) for path, each in callables.items() if inspect.isfunction(each)}
    assert signatures["redpaxos.connect"].return_annotation is redpaxos.Client
