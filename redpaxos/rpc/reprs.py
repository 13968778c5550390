"""The repr of clients, locks and recipes."""


class Described:
    """A base class for a repr such as `<Lock 'job', not held, ttl 10 s, cluster 'demo' on db:6379 at 0x7f01>`.

    The repr includes the memory address, which `once` uses to detect and reject a key that differs between processes.
    """

    def _describe(self) -> str:
        """Return the name and state, without secrets.

        Debuggers, signal handlers and finalizers call repr(). So this only reads fields: it takes no lock, sends
        nothing and changes nothing.
        """
        raise NotImplementedError

    def __repr__(self) -> str:
        return repr_of(self, self)


def repr_of(subject: object, described: object, prefix: str = "") -> str:
    """Return the repr of `subject`, which is `described` or wraps it."""
    if not isinstance(described, Described):
        return object.__repr__(subject)
    try:
        return f"<{prefix}{type(subject).__name__} {described._describe()} at {id(subject):#x}>"  # noqa: SLF001
    except AttributeError:  # A traceback may show an object whose constructor has failed.
        return object.__repr__(subject)
