"""redpaxos installed as users install it: beside an application whose own modules are called like parts of redpaxos."""

import json
import os
import re
import subprocess
import sys
import sysconfig
import tarfile
import tomllib
import venv
import zipfile
from collections.abc import Iterator
from contextlib import closing
from importlib import metadata
from pathlib import Path

import pytest
import redis
from packaging.requirements import Requirement

from redpaxos.cli.demo.redis_server import start_child
from redpaxos.version import __version__
from tests.helpers.releases import VERSION, extract
from tests.helpers.servers import RedisServer
from tests.project.manual.pages import blocks, links, quoted, table
from tests.project.manual.reader import Reader, matches

pytestmark = [pytest.mark.server, pytest.mark.processes]

ROOT = Path(__file__).resolve().parents[2]
DEADLINE_SECONDS = 90
APPLICATION = {
    "actors.py": "NAME = 'the actors of a play'\n",
    "transport/__init__.py": "NAME = 'lorries'\n",
    "paxos/island.py": "NAME = 'south of Corfu'\n",  # A namespace package: it has no __init__.py.
    "billing.py": """
import os
from datetime import timedelta
from celery import Celery

app = Celery("billing", broker=os.environ["REDPAXOS_REDIS"])
app.conf.beat_schedule = {"invoices": {"task": "send", "schedule": timedelta(seconds=1)}}
""",
}
OWN_MODULES = "import actors, transport, paxos.island"
IMPORTS = {
    "redpaxos first": f"import redpaxos.client, redpaxos.node, redpaxos.celery; {OWN_MODULES}",
    "redpaxos last": f"{OWN_MODULES}; import redpaxos.client, redpaxos.node, redpaxos.celery",
}
SHOWN = "; print(actors.NAME, transport.NAME, paxos.island.NAME, sep=', ')"


def build(target: str, source: Path, into: Path) -> Path:
    """Build an archive of the project with its own build backend."""
    into.mkdir()
    command = [sys.executable, "-m", "hatchling", "build", "--target", target, "--directory", str(into)]
    subprocess.run(command, cwd=source, capture_output=True, check=True)
    (archive,) = into.iterdir()
    return archive


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The wheel of this checkout."""
    return build("wheel", ROOT, tmp_path_factory.mktemp("build") / "wheel")


@pytest.mark.slow
def test_the_wheel_from_the_source_archive_is_the_same(wheel: Path, tmp_path: Path) -> None:
    """Three archives are built."""
    sdist = build("sdist", ROOT, tmp_path / "sdist")
    subprocess.run(["tar", "-xzf", sdist, "-C", tmp_path], check=True)
    second = build("wheel", tmp_path / sdist.name.removesuffix(".tar.gz"), tmp_path / "wheel")
    assert sorted(zipfile.ZipFile(second).namelist()) == sorted(zipfile.ZipFile(wheel).namelist())
    with tarfile.open(sdist) as archive:
        files = {name.partition("/")[2] for name in archive.getnames()}
    assert {"README.md", *(target.partition("#")[0] or "README.md" for target in links("README.md"))} <= files


def test_the_description_needs_no_file_of_the_repository_and_has_the_readmes_program_and_every_extra() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    description = project["readme"]
    assert links(description) == []
    programs = [block.text for block in blocks(description) if block.language == "python"]
    assert programs == [block.text for block in blocks("README.md") if block.language == "python"]
    listed = {quoted(extra)[0] for extra, _ in table(description, "| extra")}
    assert listed == project["optional-dependencies"].keys() - {"dev", "test"}


class Environment:
    """A fresh virtual environment with the application, and redpaxos installed after it."""

    def __init__(self, directory: Path, wheel: Path) -> None:
        venv.create(directory, with_pip=False, symlinks=True)
        self.bin = directory / "bin"
        (self.packages,) = directory.glob("lib/*/site-packages")
        for name, text in APPLICATION.items():
            path = self.packages / name
            path.parent.mkdir(exist_ok=True)
            path.write_text(text)
        self.install("--no-deps", str(wheel))
        # What redpaxos depends on comes from this environment, after all that is installed in the fresh one.
        (self.packages / "dependencies.pth").write_text(sysconfig.get_path("purelib") + "\n")
        celery = self.bin / "celery"
        celery.write_text(f"#!{self.bin / 'python'}\nfrom celery.__main__ import main\nmain()\n")
        celery.chmod(0o755)
        self._processes: list[subprocess.Popen[bytes]] = []
        self.directory = directory

    def install(self, *arguments: str) -> None:
        """Run `pip install` for the environment, without an index."""
        pip = [sys.executable, "-m", "pip", "--python", str(self.bin / "python")]
        command = [*pip, "install", "--no-index", *arguments]
        done = subprocess.run(command, cwd=self.bin, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr

    def run(self, *command: str, **variables: str) -> str:
        """Run a command of the environment, and return what it prints."""
        done = subprocess.run(
            [str(self.bin / command[0]), *command[1:]],
            env=self._variables(variables),
            cwd=self.directory,
            capture_output=True,
            text=True,
            timeout=DEADLINE_SECONDS,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def start(self, *command: str, **variables: str) -> subprocess.Popen[bytes]:
        """Start a command of the environment, with its output as a pipe."""
        with pytest.MonkeyPatch.context() as patch:
            for name, value in self._variables(variables).items():
                patch.setenv(name, value)
            patch.chdir(self.directory)
            process = start_child([str(self.bin / command[0]), *command[1:]], subprocess.PIPE, errors=subprocess.STDOUT)
        self._processes.append(process)
        return process

    def close(self) -> None:
        """End what runs."""
        for process in self._processes:
            process.kill()
        for process in self._processes:
            process.communicate(timeout=DEADLINE_SECONDS)

    def _variables(self, variables: dict[str, str]) -> dict[str, str]:
        return os.environ | {"PYTHONUNBUFFERED": "1", "PATH": f"{self.bin}:{os.environ['PATH']}"} | variables


@pytest.fixture(scope="module")
def environment(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Environment]:
    """One for the tests of this module."""
    made = Environment(tmp_path_factory.mktemp("application"), wheel)
    yield made
    made.close()


def await_line(process: subprocess.Popen[bytes], pattern: str) -> None:
    """Read what the process prints until a line has this in it."""
    assert process.stdout is not None
    lines = []
    for line in process.stdout:
        lines.append(line.decode())
        if re.search(pattern, lines[-1]):
            return
    raise AssertionError(f"{pattern!r} was not printed, but {''.join(lines)}")


@pytest.mark.slow
def test_nothing_of_the_application_is_overwritten(environment: Environment) -> None:
    """The first test waits while the wheel is built and installed."""
    assert {name: (environment.packages / name).read_text() for name in APPLICATION} == APPLICATION
    installed = {path.name for path in environment.packages.iterdir() if path.name.startswith("redpaxos")}
    assert {name.split("-")[0] for name in installed} == {"redpaxos"}


@pytest.mark.parametrize("program", IMPORTS.values(), ids=IMPORTS)
@pytest.mark.slow
def test_the_application_imports_its_own_modules_and_redpaxos_in_any_order(
    environment: Environment, program: str
) -> None:
    assert environment.run("python", "-c", program + SHOWN) == "the actors of a play, lorries, south of Corfu\n"


@pytest.mark.slow
def test_a_node_a_published_proposal_a_client_and_a_scheduler_run_beside_the_application(
    environment: Environment, redis_server: RedisServer
) -> None:
    """The main job of redpaxos, by the commands of the README: five processes start, and beat waits a second for its
    first task.
    """
    variables = {"REDPAXOS_CLUSTER": "installed", "REDPAXOS_REDIS": redis_server.url}
    await_line(environment.start("redpaxos", "node", "run", "n1", "--members", "n1", **variables), "is up")
    with redis.Redis.from_url(redis_server.url) as client, client.pubsub(ignore_subscribe_messages=True) as listener:
        listener.subscribe("redpaxos:installed:chosen")
        listener.get_message(timeout=DEADLINE_SECONDS)
        assert client.publish("redpaxos:installed:propose", '{"value": "Hello, Paxos!", "id": "greeting"}') == 1
        chosen = next(
            message for message in iter(lambda: listener.get_message(timeout=DEADLINE_SECONDS), object()) if message
        )
    assert json.loads(chosen["data"])["value"] == "Hello, Paxos!"
    program = f"""
import actors, redpaxos
with redpaxos.connect({redis_server.url!r}, cluster="installed") as client:
    client.kv.put("played by", actors.NAME)
    print(client.kv.get("played by").value.decode(), *(entry.value for entry in client.log()), sep=", ")
"""
    assert environment.run("python", "-c", program) == "the actors of a play, Hello, Paxos!\n"
    beat = ["celery", "-A", "billing", "beat", "-S", "redpaxos.celery:Scheduler", "-l", "info", "--pidfile", ""]
    await_line(
        environment.start("redpaxos", "lock", "run", "beat", "--", *beat, **variables), "Sending due task invoices"
    )


def source_of(kind: str, wheel: Path, directory: Path) -> str:
    """Return the URL from which pip installs this checkout. That of git has the last commit."""
    if kind == "git":
        # An older pip takes no git URL without a host.
        return ROOT.as_uri().replace("file://", "git+file://localhost", 1)
    archive = wheel if kind == "wheel" else build("sdist", ROOT, directory / "sdist")
    return archive.as_uri()


def run_on_the_kept_node(environment: Environment, server: RedisServer, *command: str) -> str:
    """Start a cluster of one node on its directory, run a command of redpaxos, and stop the node."""
    variables = {"REDPAXOS_CLUSTER": "kept", "REDPAXOS_REDIS": server.url}
    node = environment.start("redpaxos", "node", "run", "n1", "--members", "n1", "--data-dir", "kept", **variables)
    await_line(node, "is up")
    printed = environment.run("redpaxos", *command, **variables)
    node.terminate()
    assert node.wait(DEADLINE_SECONDS) == 0
    return printed


def modules_in(folder: Path) -> set[str]:
    return {str(path.relative_to(folder)) for path in folder.glob("redpaxos/**/*.py")}


@pytest.mark.prove
@pytest.mark.needs("redis-cli")
@pytest.mark.needs("redis-server")
@pytest.mark.needs("previous release")
@pytest.mark.parametrize("kind", ["wheel", "sdist", "git"])
def test_it_is_installed_over_the_last_release_keeps_the_data_and_runs_the_readme(
    kind: str, wheel: Path, tmp_path: Path
) -> None:
    """Two releases are installed, and five nodes start."""
    (source := tmp_path / "previous").mkdir()
    extract(source)
    environment = Environment(tmp_path / "environment", build("wheel", source, tmp_path / "previous-wheel"))
    with RedisServer() as server, closing(environment):
        assert environment.run("redpaxos", "--version") == f"redpaxos {VERSION}\n"
        run_on_the_kept_node(environment, server, "kv", "put", "written by", "the last release")

        requirement = f"redpaxos[apscheduler,asyncio,celery,pytest] @ {source_of(kind, wheel, tmp_path)}"
        environment.install("--upgrade", "--no-build-isolation", requirement)
        assert environment.run("redpaxos", "--version") == f"redpaxos {__version__}\n"
        imported = environment.run("python", "-c", "import redpaxos; print(redpaxos.__file__)")
        assert imported.startswith(str(environment.packages))
        shipped = {name for name in zipfile.ZipFile(wheel).namelist() if name.endswith(".py")}
        assert modules_in(environment.packages) == shipped
        assert run_on_the_kept_node(environment, server, "kv", "get", "written by").strip() == "the last release"

        follow_the_readme(environment, tmp_path / "reader")


def required_by(package: metadata.Distribution, extras: set[str]) -> Iterator[metadata.Distribution]:
    """Yield what pip would install for a package with these extras."""
    for requirement in map(Requirement, package.requires or ()):
        if requirement.marker is None or any(requirement.marker.evaluate({"extra": each}) for each in {"", *extras}):
            required = metadata.distribution(requirement.name)
            yield required
            yield from required_by(required, requirement.extras)


@pytest.mark.slow
@pytest.mark.needs("redis-cli")
@pytest.mark.needs("redis-server")
def test_the_readme_needs_only_what_it_installs(wheel: Path, tmp_path: Path) -> None:
    """The whole README runs in an environment that has only the packages of its `pip install`."""
    (extras,) = re.findall(r"pip install '\.\[(.+)\]'", "".join(block.text for block in blocks("README.md")))
    with closing(Environment(tmp_path / "environment", wheel)) as environment:
        (environment.packages / "dependencies.pth").unlink()
        (installed,) = metadata.distributions(name="redpaxos", path=[str(environment.packages)])
        required = required_by(installed, set(extras.split(",")))
        owners = {file.parts[0]: package for package in required for file in package.files or ()}
        for name in owners.keys() - {"..", "__pycache__"}:
            (environment.packages / name).symlink_to(str(owners[name].locate_file(name)))
        follow_the_readme(environment, tmp_path / "reader")


def follow_the_readme(environment: Environment, directory: Path) -> None:
    """Run the README's commands, its program and its test with what the environment has installed."""
    directory.mkdir()
    readme = blocks("README.md")
    with Reader(directory, is_recorded=False, python=str(environment.bin / "python")) as reader:
        results = list(reader.read(readme))
    assert len(results) == sum(block.is_run for block in readme)
    assert [(str(block), printed) for block, expected, printed in results if not matches(expected, printed)] == []
    (test,) = (block for block in readme if block.mark == "test")
    (directory / "test_readme.py").write_text(test.text)
    # The reader is in a clone, so pytest finds the project's configuration.
    (directory / "pyproject.toml").write_text((ROOT / "pyproject.toml").read_text())
    command = ("python", "-m", "pytest", "-q", str(directory / "test_readme.py"))
    assert "1 passed" in environment.run(*command)
