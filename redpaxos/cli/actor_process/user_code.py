"""Notice two mistakes around the import of a user's code, which would otherwise be silent."""

import logging
import os
import sys
from collections.abc import Iterator
from importlib.machinery import ModuleSpec, PathFinder
from importlib.util import find_spec
from pathlib import Path

# No program names this logger, so only `disable_existing_loggers` disables it.
_CANARY = logging.getLogger("redpaxos.cli.canary")


def enable_loggers() -> None:
    """Enable our loggers again if a configuration, such as Django's LOGGING, has disabled all that it does not name."""
    if not _CANARY.disabled:
        return
    for name, logger in logging.root.manager.loggerDict.copy().items():
        if name.partition(".")[0] == "redpaxos" and isinstance(logger, logging.Logger):
            logger.disabled = False


def hidden_file_problem(module_name: str) -> str:
    """Return a message if the current directory has other code for this module or its package than Python imports."""
    try:
        return _compare_copies(*module_name.split("."))
    except ImportError, ValueError, OSError:  # The import reports an invalid name, and may not need these files.
        return ""


def _compare_copies(package: str, *inner: str) -> str:
    if package == "redpaxos":  # A stock actor is no user's code, and may be started in a clone of another version.
        return ""
    used = find_spec(package)
    local = PathFinder.find_spec(package, [os.getcwd()])
    if used is None or local is None:
        return ""
    for used_file, local_file in _pairs(used, local, inner):
        if local_file.is_file() and used_file != local_file and _content(used_file) != _content(local_file):
            place = used_file if used_file.exists() else used.origin or used_file.parent
            is_standard = package in sys.stdlib_module_names
            remedy = "rename yours" if is_standard else "uninstall or update that copy, or start with PYTHONPATH=$PWD"
            return f"{package} is imported from {place}, which hides the different {local_file}: {remedy}"
    return ""


def _pairs(used: ModuleSpec, local: ModuleSpec, inner: tuple[str, ...]) -> Iterator[tuple[Path, Path]]:
    """Yield the source files of a top-level module or package, each with its path in the current directory."""
    if used.origin and local.origin:
        yield Path(used.origin), Path(local.origin)
    if not (used.submodule_search_locations and local.submodule_search_locations):
        return
    roots = list(used.submodule_search_locations)
    local_root = Path(os.getcwd(), local.name)
    for root in map(Path, roots):
        if root.resolve() == local_root.resolve():
            return
        yield from ((path, local_root / path.relative_to(root)) for path in root.rglob("*.py"))
    if inner and len(roots) == 1:  # The installed copy may lack the module.
        for name in (Path(*inner[:-1], f"{inner[-1]}.py"), Path(*inner, "__init__.py")):
            yield roots[0] / name, local_root / name


def _content(path: Path) -> bytes | None:
    try:
        return path.read_bytes()
    except OSError:  # A built-in module has no file.
        return None
