"""Look up signals by name, because Windows lacks most of them."""

import signal


def available_signals(*names: str) -> tuple[signal.Signals, ...]:
    """Return the named signals that exist on this system."""
    return tuple(getattr(signal, name) for name in names if hasattr(signal, name))
