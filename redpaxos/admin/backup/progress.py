"""Report the progress of a backup or restore to a callback."""

from collections.abc import Callable, Iterable, Iterator

Progress = Callable[[str, int, int], None]
"""Receives the name of the current stage, the number of items so far, and their total (0 if unknown)."""


def tracked[T](items: Iterable[T], progress: Progress | None, stage: str, total: int = 0) -> Iterator[T]:
    """Yield the items, and report each one to `progress`."""
    for count, item in enumerate(items, 1):
        if progress is not None:
            progress(stage, count, total)
        yield item
