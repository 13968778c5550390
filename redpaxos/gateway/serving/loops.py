"""Choose the gateway's event loop: uvloop's if it is installed, with which a command takes about a tenth less time."""

import asyncio
from collections.abc import Coroutine
from contextlib import suppress
from typing import Any


def run_on_new_loop(work: Coroutine[Any, Any, None], *, has_tls: bool) -> None:
    """Run a coroutine to its end, as asyncio.run() does."""
    make_loop = asyncio.new_event_loop
    # With TLS, uvloop lets each connection fill 256 KiB even before its login, and that cannot be set.
    if not has_tls:
        with suppress(ImportError):
            import uvloop

            make_loop = uvloop.new_event_loop
    with asyncio.Runner(loop_factory=make_loop) as runner:
        runner.run(work)
