"""A configuration file can name the version to which a downgrade must stay possible."""

import pytest

from redpaxos.config.options import read_config
from redpaxos.protocol.errors import ConfigurationError


def read(tmp_path, value):
    file = tmp_path / "redpaxos.toml"
    file.write_text(f"[settings]\nmax_cluster_version = {value}\n")
    return read_config(file).settings.max_cluster_version


@pytest.mark.parametrize(("value", "release"), [("16", 16), ("15", 15), ('"0.15"', 15)])
def test_a_version_selects_its_release(tmp_path, value, release):
    assert read(tmp_path, value) == release


@pytest.mark.parametrize("value", ["0.10", '"0.99"', '"0.0"', '"latest"', "[13]", "12", "14", '"0.10"'])
def test_an_ambiguous_unknown_or_too_old_version_is_rejected(tmp_path, value):
    with pytest.raises(ConfigurationError, match="max_cluster_version"):
        read(tmp_path, value)
