"""Pass on to a handler's calls what its module has set up on the main thread."""

import decimal
from contextvars import Context, copy_context

_DECIMAL_SETTINGS = ("prec", "rounding", "Emin", "Emax", "capitals", "clamp", "traps")
_ORIGINAL = decimal.DefaultContext.copy()  # This module is imported before the user's.


def context_for_calls() -> Context:
    """Return a copy of the current context, and make its decimal settings the default of the process.

    The decimal context itself is left out, because it is mutable. Each thread and task creates its own from the
    default, also in a user's pool.
    """
    context = Context()
    for variable, value in copy_context().items():
        if not (isinstance(value, decimal.Context) and value is decimal.getcontext()):
            context.run(variable.set, value)
            continue
        for name in _DECIMAL_SETTINGS:
            if getattr(value, name) != getattr(_ORIGINAL, name):  # The module may have changed only the default.
                setattr(decimal.DefaultContext, name, getattr(value, name))
    return context
