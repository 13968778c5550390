"""Settings that cannot work are refused with a message that names them."""

import math
import pickle
from pathlib import Path

import msgspec
import pytest

from redpaxos.config.options import read_config
from redpaxos.node.config import changed_settings
from redpaxos.protocol.errors import ConfigurationError
from redpaxos.protocol.messages.codec import FRAME_BYTES
from redpaxos.protocol.settings import Settings, batch_limit
from redpaxos.protocol.store.formats import KEPT_RELEASES, RELEASE

SETTING_NAMES = Settings.__struct_fields__
UNLIMITED_BY_ZERO = ("retention_entries", "retention_bytes", "retention_days", "duplicate_window_days", "scrub_seconds")
NUMBERS = [name for name in SETTING_NAMES if name != "quorum_first"]


def test_the_defaults_work_together() -> None:
    assert Settings().checked() == Settings()


@pytest.mark.parametrize(
    ("name", "value"),
    [(name, value) for name in NUMBERS for value in (0, -1, math.nan) if value or name not in UNLIMITED_BY_ZERO],
)
def test_a_setting_that_is_not_above_zero_is_refused_by_its_name(name: str, value: float) -> None:
    with pytest.raises(ConfigurationError, match=rf"^{name} must be above 0, found {value}"):
        msgspec.structs.replace(Settings(), **{name: value}).checked()


def test_proposals_may_always_go_to_all() -> None:
    assert not Settings(quorum_first=False).checked().quorum_first


def test_an_election_may_start_with_the_second_heartbeat() -> None:
    Settings(heartbeat_seconds=0.2, election_timeout_seconds=0.4).checked()


def test_an_election_that_starts_before_the_second_heartbeat_is_refused() -> None:
    with pytest.raises(ConfigurationError, match="at least twice heartbeat_seconds"):
        Settings(heartbeat_seconds=0.2, election_timeout_seconds=0.39).checked()


@pytest.mark.parametrize("name", [name for name in SETTING_NAMES if name.endswith("_seconds")])
@pytest.mark.parametrize("value", [math.inf, 1e300, 86_401])
def test_a_time_of_more_than_a_day_is_refused_by_its_name(name: str, value: float) -> None:
    with pytest.raises(ConfigurationError, match=rf"^{name} must be at most 86400, found"):
        msgspec.structs.replace(Settings(), **{name: value}).checked()


@pytest.mark.parametrize("name", ["value_bytes", "batch_bytes", "page_bytes"])
def test_sizes_that_would_not_fit_a_frame_are_refused(name: str) -> None:
    defaults = {"value_bytes": 1024 * 1024, "batch_bytes": 64 * 1024, "page_bytes": 256 * 1024}  # Those of 0.7.
    rest = sum(defaults.values()) - defaults[name]
    largest = msgspec.structs.replace(Settings(), **{name: FRAME_BYTES // 2 - rest})
    assert largest.checked() == largest
    with pytest.raises(ConfigurationError, match=f"at most {FRAME_BYTES // 2} together, found {FRAME_BYTES // 2 + 1}"):
        msgspec.structs.replace(largest, **{name: FRAME_BYTES // 2 - rest + 1}).checked()


@pytest.mark.parametrize(("room_kibibytes", "limit_kibibytes"), [(64, 64), (100, 100), (256, 256), (5000, 1024)])
def test_the_default_batch_shrinks_to_fit_beside_a_large_value(room_kibibytes: int, limit_kibibytes: int) -> None:
    settings = Settings(value_bytes=FRAME_BYTES // 2 - Settings().page_bytes - room_kibibytes * 1024).checked()
    assert batch_limit(settings) == limit_kibibytes * 1024


def test_a_time_of_a_whole_day_is_accepted() -> None:
    Settings(request_timeout_seconds=86_400).checked()


def test_the_error_for_an_unknown_key_lists_only_settings(tmp_path: Path) -> None:
    path = tmp_path / "config.toml"
    path.write_text("[settings]\nheartbeat = 1")
    with pytest.raises(ConfigurationError, match=f"the keys are {', '.join(SETTING_NAMES)}$"):
        read_config(path)


def test_a_setting_survives_the_file_a_change_and_a_pickle(tmp_path: Path) -> None:
    path = tmp_path / "config.toml"
    path.write_text('[settings]\nhung_actor_seconds = "3s"')
    settings = changed_settings(read_config(path).settings, {"retention_entries": 4})
    loaded = pickle.loads(pickle.dumps(settings))  # noqa: S301
    assert (loaded.hung_actor_seconds, loaded.retention_entries) == (3, 4)


def test_a_version_without_a_release_of_its_own_stands_for_the_release_that_it_kept(monkeypatch):
    monkeypatch.setitem(KEPT_RELEASES, RELEASE + 1, RELEASE)
    assert Settings(max_cluster_version=RELEASE + 1).checked().max_cluster_version == RELEASE
