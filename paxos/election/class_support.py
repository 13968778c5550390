"""What a leadership transfer needs to know of a node's replicated classes, whose calls only the leader runs."""

from typing import Protocol


class ClassSupport(Protocol):
    """Tells which classes are *broken* on this node: it lacks their code, or cannot load their state."""

    def known_broken(self) -> frozenset[str]:
        """Return the classes that were broken when this node last tried them."""
        ...

    def check_broken(self) -> frozenset[str] | None:
        """Return the classes that are broken now, or None if a job has to find out. A `JobDone` then follows."""
        ...
