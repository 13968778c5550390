"""Check the lowest versions that pyproject.toml declares for the package and for the extras of its users.

`make oldest` installs what `python -m tests.compatibility.oldest pins` prints.
`python -m tests.compatibility.oldest imports` then checks that those versions are installed, and imports each of them
and every module of redpaxos.
"""

import importlib
import pkgutil
import re
import sys
import tomllib
from importlib import metadata
from pathlib import Path

PYPROJECT = Path(__file__).resolve().parents[2] / "pyproject.toml"
_UNPINNED = ("dev", "test")


def pin(requirement: str) -> str:
    """Return a requirement for exactly the lowest version that this one allows."""
    found = re.fullmatch(r"([\w-]+)>=([\w.]+)[^;]*(;.*)?", requirement)
    if found is None:
        raise ValueError(f"{requirement!r} declares no lowest version: write NAME>=VERSION first")
    return "{}=={}{}".format(*found.groups(""))


def pins() -> list[str]:
    """Return the pins of all dependencies except the development tools."""
    project = tomllib.loads(PYPROJECT.read_text())["project"]
    extras = [listed for extra, listed in project["optional-dependencies"].items() if extra not in _UNPINNED]
    return sorted({pin(requirement) for listed in (project["dependencies"], *extras) for requirement in listed})


def import_all() -> None:
    """Import the pinned dependencies, and every module of redpaxos."""
    from packaging.requirements import Requirement

    import redpaxos

    for pinned in map(Requirement, pins()):
        if pinned.marker is None or pinned.marker.evaluate():
            installed = metadata.version(pinned.name)
            assert installed in pinned.specifier, f"{pinned} is required, but {installed} is installed"
            importlib.import_module(pinned.name.removesuffix("-api").replace("-", "_"))
    for module in pkgutil.walk_packages(redpaxos.__path__, "redpaxos."):
        try:
            importlib.import_module(module.name)
        except ModuleNotFoundError as error:
            # No extra installs Django: the programs that use these modules bring their own.
            if not error.name.startswith("django"):
                raise


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["pins"]:
            sys.stdout.writelines(f"{line}\n" for line in pins())
        case ["imports"]:
            import_all()
        case _:
            sys.exit("usage: python -m tests.compatibility.oldest pins|imports")
