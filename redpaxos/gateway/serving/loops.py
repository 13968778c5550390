"""Choose the gateway's event loop. uvloop is used if installed, which makes commands about 10% faster."""

import asyncio
from collections.abc import Coroutine
from contextlib import suppress
from typing import Any


def run_on_new_loop(work: Coroutine[Any, Any, None], *, has_tls: bool) -> None:
    """Run a coroutine to completion, like asyncio.run()."""
    make_loop = asyncio.new_event_loop
    # With TLS, uvloop buffers up to 256 KiB for each connection even before login, and that is not configurable.
    if not has_tls:
        with suppress(ImportError):
            import uvloop

            make_loop = uvloop.new_event_loop
    with asyncio.Runner(loop_factory=make_loop) as runner:
        runner.run(work)
