"""Find the common prefix of keys. This replaces os.path.commonprefix(), which is deprecated."""

from collections.abc import Collection


def common_prefix(keys: Collection[str]) -> str:
    """Return the longest common prefix of the keys, or an empty string if there are no keys."""
    first = min(keys, default="")
    last = max(keys, default="")
    for length, (one, other) in enumerate(zip(first, last, strict=False)):
        if one != other:
            return first[:length]
    return first
