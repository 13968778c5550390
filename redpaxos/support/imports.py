"""Import many modules without collecting garbage."""

import gc
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def collector_paused() -> Iterator[None]:
    """Pause the garbage collector, which would search the new modules repeatedly and find almost nothing.

    Only a command may use this, for its own imports. The collector's settings are the same afterwards.
    """
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if not gc.get_freeze_count():  # What a user's code has frozen stays frozen.
            # This moves all objects to the oldest generation, without a search.
            gc.freeze()
            gc.unfreeze()
        if was_enabled:
            gc.enable()
