"""The interface through which a leadership transfer checks a node's replicated classes, which only the leader runs."""

from typing import Protocol


class ClassSupport(Protocol):
    """Reports which classes are *broken* on this node: their code is missing, or their state cannot be loaded."""

    def known_broken(self) -> frozenset[str]:
        """Return the classes that were broken when this node last tried them."""
        ...

    def check_broken(self) -> frozenset[str] | None:
        """Return the classes that are broken now, or None if a job must check them first.

        In that case, a `JobDone` message arrives when the job has finished.
        """
        ...
