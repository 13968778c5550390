"""Choose the port's event loop: uvloop's if it is installed, with which a command takes about a tenth less time."""

import asyncio
from collections.abc import Coroutine
from typing import Any


def run_on_new_loop(work: Coroutine[Any, Any, None]) -> None:
    """Run a coroutine to its end, as asyncio.run() does."""
    try:
        import uvloop
    except ModuleNotFoundError:
        asyncio.run(work)
    else:
        uvloop.run(work)
