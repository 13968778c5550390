"""The former names of settings and options."""

import pytest

SETTINGS = {
    "kept_entry_count": "retention_entries",
    "kept_entry_bytes": "retention_bytes",
    "kept_entry_days": "retention_days",
    "kept_id_days": "duplicate_window_days",
    "patience_seconds": "request_timeout_seconds",
    "tell_seconds": "commit_linger_seconds",
    "ask_seconds": "fetch_backoff_seconds",
    "highest_release": "max_cluster_version",
}
OPTIONS = {"login_file": "credentials_file", "login_command": "credentials_command", "calculator": "redis_server_path"}
each_setting = pytest.mark.parametrize(("alias", "name"), SETTINGS.items())
