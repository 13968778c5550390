"""The description of the previous release, and its extraction from git."""

import pytest

from tests.compatibility.previous.release import CompatibilityError, extract_package, read_release


@pytest.mark.parametrize("exclusion", ['flaky."tests/a.py" = "It fails."', 'private-name."tests/a.py" = ""'])
def test_an_exclusion_needs_a_reason_of_an_accepted_kind(tmp_path, exclusion):
    file = tmp_path / "release.toml"
    file.write_text(f'version = "1"\ncommit = "a"\nprograms = []\ntests = []\nexcluded.{exclusion}')
    with pytest.raises(CompatibilityError, match=r"\$\.excluded"):
        read_release(file)


def test_a_missing_commit_is_reported_with_the_remedy(tmp_path):
    with pytest.raises(CompatibilityError, match="git fetch --unshallow"):
        extract_package("1" * 40, tmp_path / "package")
