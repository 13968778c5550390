"""Keep the module names of 0.11 importable. Pickles and saved simulation plans contain them."""

import sys
from functools import cache
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any, cast

_OF_EVENT_LOOP = ("cycles", "fast_path", "incoming", "metering", "node_actor", "outgoing", "published", "wiring")
_MOVED = {
    "redpaxos.actors.roles": "redpaxos.actors",
    "redpaxos.actors.textbook": "redpaxos.actors",
    "redpaxos.actors.storage": "redpaxos.storage",
    "redpaxos.node.member": "redpaxos.actors.member_node",
    **{f"redpaxos.actors.{name}": f"redpaxos.event_loop.{name}" for name in _OF_EVENT_LOOP},
}


class _FormerPaths:
    """Resolves a former name to the same module object, so that no class exists twice.

    It is a finder and a loader, but does not derive from importlib.abc, whose import would slow every command.
    """

    def find_spec(self, name: str, *_: object, **__: object) -> ModuleSpec | None:
        package = ".".join(name.split(".")[:3])
        if package not in _MOVED:
            return None
        from importlib.util import find_spec

        current = _MOVED[package] + name.removeprefix(package)
        return ModuleSpec(name, cast(Any, self), loader_state=current) if find_spec(current) else None

    def create_module(self, spec: ModuleSpec) -> None:
        """Let Python create a placeholder, which exec_module() replaces."""

    def exec_module(self, module: ModuleType) -> None:
        assert module.__spec__ is not None
        sys.modules[module.__name__] = import_module(module.__spec__.loader_state)


@cache
def install() -> None:
    """Make the former names importable; idempotent. Each package that has lost modules calls this."""
    sys.meta_path.insert(0, _FormerPaths())
