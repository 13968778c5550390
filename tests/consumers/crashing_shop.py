"""A handler for `consumer run --handler`, which does what each entry's value says, and prints what it has cooked."""

import asyncio
import os
import signal
import sys
import time
from pathlib import Path


def cook(entry):
    if entry.value == "kills":
        os.kill(os.getpid(), signal.SIGKILL)
    if entry.value == "exits":
        sys.exit("bad order")
    if entry.value == "is cancelled":
        raise asyncio.CancelledError
    if entry.value == "hangs":
        os.write(1, b"waiting\n")
        while not Path("go").exists():
            time.sleep(0.05)
    os.write(1, f"cooked {entry.revision}\n".encode())
