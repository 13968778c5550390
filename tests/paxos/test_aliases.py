"""The former names of settings keep working on Settings objects and in their encoded form."""

import json
import pickle
from copy import deepcopy

import msgspec
import pytest
from msgspec.structs import asdict, astuple, fields, replace

from redpaxos.paxos.aliases import ALIASES, resolve_aliases, with_aliases
from redpaxos.paxos.errors import ConfigurationError
from redpaxos.paxos.settings import SETTING_NAMES, Settings
from tests.helpers.former_names import OPTIONS, SETTINGS, each_setting


def test_no_alias_is_ever_removed():
    assert SETTINGS | OPTIONS | {"well": "healthy"} == ALIASES
    assert set(Settings.__struct_fields__) == {*SETTING_NAMES, *SETTINGS, "original_values"}


@each_setting
def test_an_alias_is_an_argument_and_an_attribute(alias, name):
    settings = Settings(**{alias: 5})
    assert settings == Settings(**{name: 5}) == Settings(**{alias: 5, name: 5}) != Settings()
    assert getattr(settings, alias) == getattr(settings, name) == 5
    assert deepcopy(settings) == settings
    assert f"{name}=5" in repr(settings)
    assert alias not in repr(settings)


@each_setting
def test_replace_takes_either_name(alias, name):
    changed = replace(Settings(**{name: 4}), **{alias: 5})
    assert getattr(changed, alias) == 5
    assert changed == Settings(**{name: 5})
    assert getattr(replace(changed, **{name: 6}), alias) == 6


@each_setting
def test_settings_are_encoded_as_earlier_releases_read_them(alias, name):
    encoded = msgspec.to_builtins(Settings(**{name: 5}))
    assert encoded[alias] == encoded[name] == 5
    for given in (encoded, {alias: 5}, {name: 5}):
        assert msgspec.json.decode(msgspec.json.encode(given), type=Settings) == Settings(**{name: 5})


@each_setting
def test_two_names_with_different_values_are_an_error(alias, name):
    for make in (resolve_aliases, lambda given: Settings(**given)):
        with pytest.raises(ConfigurationError, match=f"{alias} is an alias of {name}"):
            make({alias: 4, name: 5})


@each_setting
def test_a_dictionary_of_all_fields_can_be_changed_under_either_name(alias, name):
    settings = Settings(**{alias: 4})
    assert resolve_aliases(asdict(settings)) == settings.as_dict()
    for key in (alias, name):
        assert resolve_aliases(asdict(settings) | {key: 5}) == settings.as_dict() | {name: 5}


@each_setting
def test_all_fields_are_json_and_an_alias_has_the_value_of_its_setting(alias, name):
    settings = Settings(**{name: 4})
    found = json.loads(json.dumps(asdict(settings)))
    assert found[alias] == found[name] == 4
    assert Settings(*json.loads(json.dumps(astuple(settings)))) == msgspec.convert(found, Settings) == settings
    assert pickle.loads(pickle.dumps(settings)) == settings  # noqa: S301
    for key in (alias, name):
        for value in (5, getattr(Settings(), name)):
            assert Settings(**found | {key: value}) == Settings(**{name: value})
    defaults = {field.name: field.default for field in fields(Settings)}
    assert defaults[alias] == defaults[name]


def test_settings_that_release_7_has_pickled_keep_their_values():
    settings = Settings(retention_entries=4)
    assert Settings(*settings.as_dict().values(), *[msgspec.UNSET] * len(SETTINGS)) == settings


def test_input_loses_its_aliases_and_output_gains_them():
    both = {"well": True, "healthy": True, "line": ""}
    assert resolve_aliases(both) == {"healthy": True, "line": ""}
    assert with_aliases(resolve_aliases(both)) == both


@each_setting
def test_null_is_rejected_under_either_name(alias, name):
    for key in (alias, name):
        with pytest.raises(msgspec.ValidationError, match=key):
            msgspec.convert({key: None}, Settings)
