"""Provide the ActorRef of a member, which can also be used as the member itself."""

from typing import TYPE_CHECKING, Any, Self, TypeVar

import pykka

A = TypeVar("A", bound=pykka.Actor)


class MemberRef(pykka.ActorRef[A]):
    """An ActorRef that forwards `with`, isinstance() and all attributes that Pykka does not define to its actor.

    So `proposer.propose("blue")` is a direct call, on the caller's thread.
    """

    _member: Any

    def __init__(self, member: A) -> None:
        super().__init__(member)
        self._member = member

    if not TYPE_CHECKING:

        @property
        def __class__(self) -> type:
            return self.actor_class

        def stop(self, *, block: bool = True, timeout: float | None = None) -> Any:
            """Stop the actor. Without arguments this calls its own stop(), which a subclass may extend."""
            if not block or timeout is not None:
                return super().stop(block=block, timeout=timeout)
            was_alive = self.is_alive()
            self._member.stop()
            return was_alive

    def __enter__(self) -> Self:
        self._member.__enter__()
        return self

    def __exit__(self, *error: object) -> Any:
        return self._member.__exit__(*error)

    def __getattr__(self, name: str) -> Any:
        if "_member" not in vars(self):
            raise AttributeError(name)
        return getattr(self._member, name)

    def __setattr__(self, name: str, value: Any) -> None:
        if "_member" in vars(self) and name not in vars(self):
            setattr(self._member, name, value)
        else:
            vars(self)[name] = value

    def __delattr__(self, name: str) -> None:
        delattr(self._member, name)
