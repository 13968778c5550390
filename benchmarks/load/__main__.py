"""A load generator: `python -m benchmarks.load KIND ARGUMENT...`, which the harness controls by lines (base.py)."""

import sys

from benchmarks.load.base import Load, serve


def make_load(kind: str, arguments: list[str]) -> Load:
    """Create a load generator of this kind, and import its dependencies lazily."""
    match kind:
        case "socket":
            from benchmarks.load.redpaxos_load import SocketLoad

            return SocketLoad(*arguments)
        case "in-process":
            from benchmarks.load.in_process import InProcessLoad

            return InProcessLoad(*arguments)
        case "redlock":
            from benchmarks.load.redlock_load import RedlockLoad

            return RedlockLoad(*arguments)
        case "calls":
            from benchmarks.calls.ours import CallsLoad

            return CallsLoad(*arguments)
        case "jetstream-calls":
            from benchmarks.calls.jetstream import JetStreamLoad

            return JetStreamLoad(*arguments)
        case _:
            raise SystemExit(f"no load of kind {kind!r}")


if __name__ == "__main__":
    serve(make_load(sys.argv[1], sys.argv[2:]))
