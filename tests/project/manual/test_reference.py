"""The pages for look-up have every option, variable, setting, error and kind of refusal, as the code has them."""

import inspect
import re

from docs.drawing.reference import with_current_tables
from redpaxos import errors
from redpaxos.cli import cli
from redpaxos.cli.actor_process import monitoring as worker_monitoring
from redpaxos.cli.exit_codes import ExitCode, exit_code_of
from redpaxos.config.options import ConfigFile, read_config
from redpaxos.gateway.serving import monitoring
from redpaxos.node import metrics
from redpaxos.protocol.settings import Settings
from tests.project.manual.api import REFERENCE
from tests.project.manual.pages import PAGES, ROOT, blocks, quoted, read, table

CONFIGURATION, ERRORS, TROUBLESHOOTING = (f"docs/{name}.md" for name in ("configuration", "errors", "monitoring"))
SOURCE = "".join(
    path.read_text(encoding="utf-8")
    for package in ("actors", "transport", "redpaxos")
    for path in (ROOT / package).rglob("*.py")
)
OPTIONS = {
    option.strip("`"): (variable.strip("`"), default.strip("`"))
    for header in ("| option", "| node option", "| gateway option")
    for option, variable, default, _ in table(CONFIGURATION, header)
}
_KINDS = (
    r"(?:MalformedError\(|EnvelopeRejectedError\(|refused\[|_rejections\.refuse\(|check_stream\([^)\"]*)"
    r'\s*"([a-z_ ]+)"'
)
_UNITS = {"": 1, "KiB": 1024, "MiB": 1024 * 1024}


def test_every_option_of_a_node_is_listed_with_its_variable_and_default():
    for parameter in cli.commands["node"].commands["run"].params:
        name = parameter.opts[-1] if parameter.param_type_name == "option" else "NAME"
        default = parameter.default[0] if isinstance(parameter.default, list) else parameter.default
        assert OPTIONS.get(name) == (parameter.envvar, str(default) if type(default) in (str, int) else ""), name


def test_the_listed_options_are_the_keys_of_the_file():
    keys = {option.removeprefix("--").replace("-", "_").lower() for option in OPTIONS}
    assert keys - {"config"} == set(ConfigFile.__struct_fields__) - {"settings"}


def variables_of(command):
    """Return the variables of a command's options, and of the commands below it."""
    own = {parameter.envvar for parameter in command.params if parameter.envvar}
    return own.union(*map(variables_of, getattr(command, "commands", {}).values()))


def test_the_variables_are_those_of_the_code():
    assert set(re.findall(r"REDPAXOS_\w+", read(CONFIGURATION))) == set(
        re.findall(r"REDPAXOS_\w+", SOURCE)
    ) | variables_of(cli)


def section(page, heading):
    return read(page).partition(f"\n## {heading}\n")[2].partition("\n## ")[0]


def test_every_command_is_listed():
    groups = {name: getattr(command, "commands", [""]) for name, command in cli.commands.items()}
    commands = {f"{name} {below}".strip() for name, group in groups.items() for below in group}
    rows = table("docs/reference.md", "| command")
    listed = {f"{quoted(name)[0]} {below}".strip() for name, group, _ in rows for below in quoted(group) or [""]}
    assert listed == commands


def test_every_metric_is_listed():
    listed = [quoted(name)[0] for name, _, _ in table("docs/reference.md", "| metric")]
    assert listed == [*metrics.METRICS, *worker_monitoring.METRICS, *monitoring.METRICS]
    assert {metrics.PREFIX, worker_monitoring.PREFIX, monitoring.PREFIX} <= set(
        quoted(section("docs/reference.md", "Metrics"))
    )


def test_the_lines_of_commands_and_metrics_are_those_of_the_code():
    page = read("docs/reference.md")
    assert with_current_tables(page) == page, "python -m docs.drawing.reference updates the tables"
    assert with_current_tables(page.replace("Open client sessions.", "Sessions.")) == page


def test_every_setting_is_listed_with_its_default():
    listed = {}
    for names, defaults, _ in table(CONFIGURATION, "| setting"):
        for name, default in zip(quoted(names), defaults.split(", "), strict=True):
            number, _, unit = default.partition(" ")
            listed[name] = True if default == "true" else float(number) * _UNITS[unit]
    assert listed == Settings().as_dict()


def test_the_settings_that_other_pages_name_exist_and_have_the_values_given():
    # The names of metrics look the same, and so does the attribute of a custom transport.
    text = "".join(read(page) for page in PAGES if page != "docs/monitoring.md")
    text = text.replace(section("docs/reference.md", "Metrics"), "")
    assert set(re.findall(r"`(?!redpaxos_|max_payload_bytes`)(\w+_(?:seconds|bytes|slots|days))`", text)) <= set(
        Settings().as_dict()
    )
    assert [
        name
        for name, value in re.findall(r"`(\w+_seconds)` \(([\d.]+)\)", text)
        if getattr(Settings(), name) != float(value)
    ] == []


def test_the_configuration_example_is_taken(tmp_path):
    (example,) = blocks(CONFIGURATION)
    (tmp_path / "redpaxos.toml").write_text(example.text)
    config = read_config(tmp_path / "redpaxos.toml")
    assert config.options()["members"] == "n1,n2,n3"
    assert config.settings.election_timeout_seconds == 0.35


def test_every_error_is_explained():
    names = {
        name for name, kind in inspect.getmembers(errors, inspect.isclass) if issubclass(kind, errors.RedpaxosError)
    }
    names |= {name for members in REFERENCE.values() for name in members if name.endswith("Error")} - {"TrialError"}
    assert set(re.findall(r"\w+Error\b", read(ERRORS))) == names


def test_each_error_stands_beside_its_exit_code():
    rows = table(ERRORS, "| outcome")
    for _, python, code, *_ in rows[1:]:
        kind = getattr(errors, quoted(python)[0])
        assert exit_code_of(kind.__new__(kind)) == int(code), python
    assert {code.value for code in ExitCode} <= {int(number) for number in re.findall(r"\d+", read(ERRORS))}


def test_every_kind_of_refusal_that_a_node_counts_is_explained():
    assert set(re.findall(_KINDS, SOURCE)) == {
        kind for kinds, _ in table("docs/reference.md", "| `refused`") for kind in quoted(kinds)
    }


def test_what_nodes_and_clients_say_is_quoted_as_they_say_it():
    fragments = [
        part for said, _, _ in table(TROUBLESHOOTING, "| it says") for text in quoted(said) for part in text.split("…")
    ]
    assert fragments
    assert [fragment for fragment in fragments if fragment.strip(": ") not in SOURCE] == []
