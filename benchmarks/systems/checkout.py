"""A checkout of this repository, and the Python that runs its nodes and loads."""

import subprocess
import sys
from pathlib import Path

from msgspec import Struct

_WHERE = "import redpaxos; print(redpaxos.__path__[0])"
_WHICH = """
import platform, sys, sysconfig
is_optimised = "--enable-optimizations" in (sysconfig.get_config_var("CONFIG_ARGS") or "")
built = "with" if is_optimised else "without"
print(f"Python {platform.python_version()} of {sys.base_prefix}, configured {built} --enable-optimizations")
"""


class Checkout(Struct, frozen=True):
    """A source directory, and the interpreter that runs it."""

    directory: Path
    python: str = sys.executable

    @property
    def prefix(self) -> tuple[str, ...]:
        """The command prefix that runs this code. `python -m` searches its working directory first."""
        return "env", f"--chdir={self.directory}"


THIS_CHECKOUT = Checkout(Path(__file__).parents[2])


def find_checkout(path: Path) -> Checkout:
    """Return the checkout in a directory, or the one that is installed for a Python.

    Raises ValueError if there is none.
    """
    if path.is_dir():
        found = Checkout(path.absolute())
    else:
        # Do not resolve a symlink, because it would lead out of the virtual environment.
        python = str(path.absolute())
        found = Checkout(Path(_run(python, _WHERE)).parent, python)
    if not (found.directory / "benchmarks" / "load").is_dir():
        raise ValueError(f"{found.directory} is no checkout of redpaxos")
    return found


def describe_python(python: str) -> str:
    """Return the version, installation prefix and build options of an interpreter.

    A build without profile-guided optimisation is a fifth slower.
    """
    return _run(python, _WHICH)


def _run(python: str, code: str) -> str:
    """Return the output of some code. It runs isolated from the working directory, which may be another checkout."""
    try:
        return subprocess.run([python, "-I", "-c", code], check=True, capture_output=True, text=True).stdout.strip()
    except (OSError, subprocess.CalledProcessError) as error:
        raise ValueError(f"{python} is no Python that has redpaxos") from error
