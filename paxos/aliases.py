"""The former public names, which keep working without a warning.

An option's alias applies to its flag, environment variable, key in the configuration file and keyword argument.
"""

from collections.abc import Mapping
from typing import Any

from redpaxos.paxos.errors import ConfigurationError

SETTING_ALIASES = {
    "kept_entry_count": "retention_entries",
    "kept_entry_bytes": "retention_bytes",
    "kept_entry_days": "retention_days",
    "kept_id_days": "duplicate_window_days",
    "patience_seconds": "request_timeout_seconds",
    "tell_seconds": "commit_linger_seconds",
    "ask_seconds": "fetch_backoff_seconds",
    "highest_release": "max_cluster_version",
}
ORIGINALS = "original_values"
"""The field of Settings that repeats the values of these settings, in this order."""

ALIASES = SETTING_ALIASES | {
    # Options.
    "login_file": "credentials_file",
    "login_command": "credentials_command",
    "calculator": "redis_server_path",
    # A status field. Output has both names.
    "well": "healthy",
}
"""The current name for each alias."""


def resolve_aliases(given: Mapping[str, Any]) -> dict[str, Any]:
    """Return the values under their current names. Raises ConfigurationError if a name and its alias disagree."""
    if ORIGINALS in given:
        # This is asdict() of a Settings object. An alias that the program has set since overrides the copied value.
        originals = dict(zip(SETTING_ALIASES, given[ORIGINALS], strict=False))
        changed = {ALIASES[key]: given[key] for key in originals if given.get(key, originals[key]) != originals[key]}
        copied = {ALIASES[key]: value for key, value in given.items() if key in ALIASES}
        current = {key: value for key, value in given.items() if key not in (*ALIASES, ORIGINALS)}
        return copied | current | changed
    for alias, name in ALIASES.items():
        if alias in given and name in given and given[alias] != given[name]:
            raise alias_conflict(alias, name)
    return {ALIASES.get(key, key): value for key, value in given.items()}


def with_aliases(values: Mapping[str, Any]) -> dict[str, Any]:
    """Return the values under their current names and also under their aliases, for output that programs read."""
    return {**values, **{alias: values[name] for alias, name in ALIASES.items() if name in values}}


def name_with_alias(name: str) -> str:
    """Return a name for an error message, together with its alias, because the user may have written either."""
    return " or its alias ".join(with_aliases({name: None}))


def alias_conflict(alias: str, name: str) -> ConfigurationError:
    """Return the error for a name and an alias whose values differ.

    The message shows neither value, because one may be a secret.
    """
    return ConfigurationError(f"{alias} is an alias of {name}, but their values differ: use only {name}")
