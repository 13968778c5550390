"""A state machine for simulated clusters."""

from collections.abc import Callable, Iterable, Iterator


class Sum:
    """Adds numbers."""

    def __init__(self) -> None:
        self.total = 0

    def execute(self, command: bytes) -> bytes:
        self.total += int(command)
        return b"%d" % self.total

    def query(self, question: bytes) -> bytes:
        return b"%d" % self.total

    def digest(self) -> int:
        return self.total

    def snapshot(self) -> Iterator[bytes]:
        return iter([b"%d" % self.total])

    def restore(self, parts: Iterable[bytes]) -> None:
        for part in parts:
            self.total = int(part)

    def waiter(self, question: bytes) -> Callable[[], bytes]:
        return lambda: self.query(question)
