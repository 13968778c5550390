"""Inspect a user's function without failing on its annotations.

Starting with Python 3.14, annotations are evaluated when they are read. They may use names that are imported only for
type checking, or defined later. In that case `inspect.signature()` and `__annotations__` raise NameError.
"""

import inspect
import sys
from collections.abc import Callable
from typing import Any

if sys.version_info >= (3, 14):
    from annotationlib import Format, get_annotations


def signature_of(function: Callable[..., object], *, follow_wrapped: bool = True) -> inspect.Signature:
    """Return the signature. Use it only for its parameters, because its annotations may be forward references."""
    if sys.version_info >= (3, 14):
        # Format.STRING would reject valid annotations, such as one that contains an f-string.
        return inspect.signature(function, follow_wrapped=follow_wrapped, annotation_format=Format.FORWARDREF)
    return inspect.signature(function, follow_wrapped=follow_wrapped)


def annotations_of(function: Callable[..., object]) -> dict[str, Any]:
    """Return the annotations, with a forward reference for each name that is not defined."""
    if sys.version_info >= (3, 14):
        return get_annotations(function, format=Format.FORWARDREF)
    return getattr(function, "__annotations__", {})
