"""Give an ephemeral node a unique name and a directory of its own, and remove that directory afterwards.

The directory is a subdirectory of `data_dir`, with the node's name. The node locks a file beside the directory before
it creates the directory, and unlocks that file after the removal. So a directory whose file is not locked belongs to a
process that was killed.
"""

import secrets
import shutil
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from redpaxos.channels.names import check_name
from redpaxos.config.options import parsed_option
from redpaxos.node.config import NodeConfig
from redpaxos.node.stores import DiskStores, usable
from redpaxos.paxos.errors import ConfigurationError, Diagnosis, Option
from redpaxos.paxos.membership.ephemeral import SUFFIX_BYTES, SUFFIX_START, is_ephemeral
from redpaxos.storage.base import StorageError
from redpaxos.storage.files import create_directory
from redpaxos.storage.guard import lock, unlock
from redpaxos.storage.opening import beside

_LONGEST_NAME = 64 - len(SUFFIX_START) - 2 * SUFFIX_BYTES


def wants_ephemeral(options: Mapping[str, Any]) -> bool:
    """Return the option `ephemeral`. Raises ConfigurationError unless it is a boolean."""
    given = parsed_option("ephemeral", options.get("ephemeral", False))
    if given not in (True, False):
        raise ConfigurationError(f"ephemeral must be true or false, found {given!r:.40}")
    return bool(given)


def with_unique_name(config: NodeConfig) -> NodeConfig:
    """Return the configuration of an ephemeral node. Raises ConfigurationError if this node cannot be one."""
    if "acceptor" in config.roles or config.name in config.members:
        reason = f"{config.name} is an acceptor, whose promises and votes need a lasting disk"
        raise ConfigurationError(Diagnosis(Option.EPHEMERAL, f" is only for proposers and learners: {reason}"))
    if len(check_name("node", config.name)) > _LONGEST_NAME:
        reason = f"so the name may have at most {_LONGEST_NAME} characters"
        raise ConfigurationError(Diagnosis(Option.EPHEMERAL, f" adds a suffix to {config.name}, {reason}"))
    return replace(config, name=f"{config.name}{SUFFIX_START}{secrets.token_hex(SUFFIX_BYTES)}")


class EphemeralStores(DiskStores):
    """The store of an ephemeral node. It outlasts a failure, because a node that retries keeps its name."""

    def __init__(self, directory: Path, config: NodeConfig) -> None:
        super().__init__(directory, config)
        self._ownership: ExitStack | None = None

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Remove what killed processes have left, and create and lock the node's directory."""
        if self._ownership is None:
            parent = self.directory.parent
            with usable(parent), ExitStack() as ownership:
                create_directory(parent)
                _remove_abandoned(parent)
                ownership.enter_context(_removing(self.directory))
                self._ownership = ownership.pop_all()
        with super().locked():
            yield

    def note_end(self) -> None:
        """Remove the directory."""
        if self._ownership is not None:
            self._ownership.close()
            self._ownership = None


def _owner_file(directory: Path) -> Path:
    return beside(directory, "-owner")


@contextmanager
def _removing(directory: Path) -> Iterator[None]:
    """Own a directory during the block, and then remove it. Raises StoreInUseError if it has another owner."""
    descriptor = lock(_owner_file(directory), directory)
    try:
        yield
    finally:
        shutil.rmtree(directory, ignore_errors=True)
        with suppress(OSError):
            if not directory.exists():  # Otherwise a later start tries again.
                _owner_file(directory).unlink()
        unlock(descriptor)


def _remove_abandoned(parent: Path) -> None:
    for directory in list(parent.iterdir()):
        if is_ephemeral(directory.name) and _owner_file(directory).exists():
            with suppress(StorageError), _removing(directory):
                pass
