"""Lists what a literal may use besides other literals: pure functions, and constants of the standard library."""

import dataclasses
import sys
from collections import Counter, OrderedDict, defaultdict, deque
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum
from fractions import Fraction
from pathlib import Path, PosixPath, PurePath, PurePosixPath, PureWindowsPath, WindowsPath
from types import ModuleType, NoneType
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

PURE_CALLABLES = (
    *(bool, bytearray, bytes, dict, float, frozenset, int, list, set, str, tuple),
    *(abs, all, any, chr, divmod, enumerate, len, map, max, min, ord, pow, range, reversed, round, sorted, sum, zip),
    *(Counter, Decimal, OrderedDict, UUID, date, datetime, defaultdict, deque, time, timedelta, timezone, ZoneInfo),
    *(Fraction, PurePath, PurePosixPath, PureWindowsPath),
)
CLOCK_METHODS = frozenset({"now", "today", "utcnow"})

_IMMUTABLE = (NoneType, int, float, str, bytes, Enum, UUID, timezone)
_LIBRARY_FOLDER = PurePath(dataclasses.__file__).parent
_SYSTEM_CONSTANTS = frozenset(
    ("byteorder", "float_info", "hexversion", "int_info", "maxsize", "maxunicode", "platform", "version_info")
)
_ENVIRONMENT_MODULES = frozenset({"platform", "site", "sys"})
_ENVIRONMENT_NAMES = frozenset(
    {
        *("os.environ", "os.environb", "os.getenv", "socket.gethostname", "tempfile.tempdir"),
        *("time.altzone", "time.daylight", "time.timezone", "time.tzname"),
    }
)


def _default_of(*, default: object, **_: object) -> object:
    return default


# A pure path has no method that accesses files, so evaluating `Path("key").read_text()` fails without reading anything.
_SUBSTITUTES: dict[Any, object] = {
    Path: PurePath,
    PosixPath: PurePosixPath,
    WindowsPath: PureWindowsPath,
    dataclasses.field: _default_of,
}


def pure_version(function: object) -> object | None:
    """Return what to call in place of a function or class of the standard library, or None if it is not pure."""
    if any(function is one for one in PURE_CALLABLES):
        return function
    return next((substitute for one, substitute in _SUBSTITUTES.items() if function is one), None)


def is_environment(module: ModuleType, name: str) -> bool:
    """Return whether a module's variable or function describes the host or the process."""
    if module is sys and name in _SYSTEM_CONSTANTS:
        return False
    is_listed = module.__name__ in _ENVIRONMENT_MODULES or f"{module.__name__}.{name}" in _ENVIRONMENT_NAMES
    return is_listed and _is_standard(module)


def is_standard_constant(module: ModuleType, name: str) -> bool:
    """Return whether this is a constant of the standard library, or a function of `math`."""
    if name.startswith("_") or name not in vars(module) or not _is_standard(module):
        return False
    return module.__name__ == "math" or _is_immutable(vars(module)[name])


def _is_standard(module: ModuleType) -> bool:
    # An application may have its own `secrets.py`.
    file = PurePath(vars(module).get("__file__") or "")
    is_own = file.suffix in (".py", ".pyc") and not file.is_relative_to(_LIBRARY_FOLDER)
    return module.__name__.partition(".")[0] in sys.stdlib_module_names and not is_own


def _is_immutable(value: object) -> bool:
    return all(map(_is_immutable, value)) if isinstance(value, tuple | frozenset) else isinstance(value, _IMMUTABLE)
