"""Read release.toml, and take the previous release's files from git."""

import subprocess
import tomllib
from pathlib import Path
from typing import Annotated, Literal

import msgspec

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
PACKAGE = ("redpaxos", "paxos", "actors", "transport")

Reason = Annotated[str, msgspec.Meta(min_length=1)]


class CompatibilityError(Exception):
    """The comparison with the previous release cannot be made."""


class Release(msgspec.Struct, forbid_unknown_fields=True):
    """The contents of release.toml, which explains them."""

    version: str
    commit: str
    programs: list[str]
    tests: list[str]
    excluded: dict[Literal["private-name", "corrected-result"], dict[str, Reason]]
    renamed: dict[str, str] = {}

    @property
    def excluded_ids(self) -> set[str]:
        return {test for table in self.excluded.values() for test in table}


def read_release(file: Path = HERE / "release.toml") -> Release:
    try:
        return msgspec.convert(tomllib.loads(file.read_text(encoding="utf-8")), Release)
    except (msgspec.ValidationError, tomllib.TOMLDecodeError) as error:
        raise CompatibilityError(f"{file}: {error}") from error


def extract_package(commit: str, into: Path) -> None:
    _extract(commit, into, *PACKAGE)


def extract_all_but_package(commit: str, into: Path) -> None:
    """Leave out this directory too, because the commit's copy would hide today's plugin."""
    _extract(commit, into, *(f":(exclude){path}" for path in (*PACKAGE, HERE.relative_to(ROOT))))


def _extract(commit: str, into: Path, *paths: str) -> None:
    try:
        archive = subprocess.run(["git", "archive", commit, *paths], cwd=ROOT, capture_output=True, check=True)
    except (FileNotFoundError, subprocess.CalledProcessError) as error:
        cause = error if isinstance(error, OSError) else error.stderr.decode().strip()
        raise CompatibilityError(
            f"cannot read the previous release, commit {commit[:8]}, from git ({cause}). "
            "Use a git clone with its history; `git fetch --unshallow` completes a shallow clone."
        ) from error
    into.mkdir(parents=True)
    subprocess.run(["tar", "-xf", "-", "-C", into], input=archive.stdout, check=True)
