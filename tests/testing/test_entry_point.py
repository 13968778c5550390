"""pytest finds the fixtures by itself, and a run that does not use them imports almost nothing for them."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.slow

PLUGIN = "redpaxos.simulation.pytest_plugin"
USES = """
def test_it(redpaxos_cluster, redpaxos_transport):
    assert redpaxos_cluster.propose("blue").revision == 1
    assert redpaxos_transport == "memory"
"""
OVERRIDE = """
import pytest

@pytest.fixture
def redpaxos_transport():
    return "memory"
"""
UNRELATED = f"""
import sys

def test_it(request):
    plugins = request.config.pluginmanager
    assert plugins.get_hookcallers(plugins.get_plugin({PLUGIN!r})) == []
    assert not any("redpaxos" in name for name in request.fixturenames)
    assert not sys.modules.keys() & {{"redis", "pykka", "msgspec", "fakeredis"}}
    assert len([name for name in sys.modules if name.startswith("redpaxos")]) <= 7
"""


def assert_passes(directory, test, *options):
    (directory / "test_it.py").write_text(test)
    command = [sys.executable, "-m", "pytest", "-Werror", *options]
    run = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
    assert run.returncode == 0, run.stdout + run.stderr


@pytest.mark.parametrize(
    ("line", "options"),
    [("", ()), (f"pytest_plugins = [{PLUGIN!r}]", ()), ("", ("-p", PLUGIN))],
    ids=["entry point", "pytest_plugins", "-p"],
)
def test_the_fixtures_load_and_can_be_overridden(tmp_path, line, options):
    (tmp_path / "conftest.py").write_text(line + OVERRIDE)
    assert_passes(tmp_path, USES, *options)


def test_an_unrelated_run_gets_no_hook_no_fixture_and_no_dependency(tmp_path):
    assert_passes(tmp_path, UNRELATED)


def test_pytest_does_not_warn_if_redpaxos_was_imported_first(tmp_path):
    """pytest registers the package of each plugin in this way, unless it is an editable install."""
    assert_passes(tmp_path, "import pytest, redpaxos\ndef test_it(): pytest.register_assert_rewrite('redpaxos')")
