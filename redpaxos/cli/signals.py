"""Look up signals by name, because Windows lacks most of them."""

import signal


def available_signals(*names: str) -> tuple[signal.Signals, ...]:
    """Return those of the named signals that this system has."""
    return tuple(getattr(signal, name) for name in names if hasattr(signal, name))
