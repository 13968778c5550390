"""Find the common prefix of keys. Python 3.15 deprecates os.path.commonprefix(), which did that."""

from collections.abc import Collection


def common_prefix(keys: Collection[str]) -> str:
    """Return the longest text with which all keys begin; empty if there are none."""
    first = min(keys, default="")
    last = max(keys, default="")
    for length, (one, other) in enumerate(zip(first, last, strict=False)):
        if one != other:
            return first[:length]
    return first
