"""Inspect a user's function without failing on its annotations.

Annotations are evaluated when they are read. They may use names that are imported only for type checking, or defined
later. In that case `inspect.signature()` and `__annotations__` raise NameError.
"""

import inspect
from annotationlib import Format
from collections.abc import Callable


def signature_of(function: Callable[..., object], *, follow_wrapped: bool = True) -> inspect.Signature:
    """Return the signature. Use it only for its parameters, because its annotations may be forward references."""
    # Format.STRING would reject valid annotations, such as one that contains an f-string.
    return inspect.signature(function, follow_wrapped=follow_wrapped, annotation_format=Format.FORWARDREF)
