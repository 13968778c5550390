"""Unattended backups: verification, retention, progress, and the commands of the systemd units and the CronJob."""

import configparser
import gzip
import io
import json
import os
import pty
import re
import shlex
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest
import yaml
from msgspec.structs import replace

from redpaxos import NotDoneError, RejectedError
from redpaxos.admin.backup.expiry import Policy
from redpaxos.admin.backup.file import BackupFile, Summary, write_file
from redpaxos.admin.backup.retention import verify_and_prune
from redpaxos.machines.kv.quota import DEFAULT_QUOTA_BYTES
from tests.helpers.cluster import eventually
from tests.helpers.command_line import DEADLINE_SECONDS, MEMBERS, lines_of, said
from tests.helpers.pods import client_secret, environment_of, mount_secret

DEPLOY = Path(__file__).parents[3] / "docs/deploy"
UNITS = ("redpaxos@.service", "redpaxos-backup.service")
PROGRAM = (sys.executable, "-m", "redpaxos")
FORMAT_1 = Path(__file__).with_name("format-1.backup")
FORMAT_2 = Path(__file__).with_name("format-2.backup")  # Written by 0.5.0.
WHOLE = FORMAT_1.read_bytes()
HEADER = replace(BackupFile(io.BytesIO(WHOLE)).header, cluster="main", cluster_id="1" * 16)


def dated(directory, day, header=HEADER):
    path = directory / f"main-202001{day:02}T030000Z.backup"
    write_file(path, [header, Summary()])
    return path


def manifest(file, kind):
    return next(each for each in yaml.safe_load_all((DEPLOY / file).read_text()) if each["kind"] == kind)


def service(unit):
    parser = configparser.ConfigParser(interpolation=None)
    parser.read(DEPLOY / unit)
    return parser["Service"]


def install_unit(root, url, unit="redpaxos-backup.service"):
    """Return a unit's arguments, environment and state directory, with its paths moved to `root`."""
    config = {"cluster": "main", "members": MEMBERS, "redis": url, "secret_file": str(root / "secret")}
    (root / "config.toml").write_text("".join(f"{key} = {json.dumps(value)}\n" for key, value in config.items()))
    command = re.sub("%S|/etc/redpaxos", str(root), service(unit)["ExecStart"]).replace("%i", "n1")
    directory = root / service(unit)["StateDirectory"].replace("%i", "n1")
    directory.mkdir(parents=True)
    return shlex.split(command)[1:], {}, directory


def install_cron_job(root, url):
    """Return the CronJob's arguments, environment and backup volume, with its mounts moved to `root`."""
    pod = manifest("kubernetes-backup.yaml", "CronJob")["spec"]["jobTemplate"]["spec"]["template"]
    (container,) = pod["spec"]["containers"]
    mounts = {mount["name"]: mount["mountPath"] for mount in container["volumeMounts"]}
    directory = root / "backups"
    directory.mkdir()
    mount_secret(pod["spec"], client_secret(url, (root / "secret").read_text()), root / "mounted")
    variables = environment_of(container, root / "mounted")
    return [word.replace(mounts["backups"], str(directory)) for word in container["args"]], variables, directory


@pytest.fixture
def start_main(start_node, redpaxos, redis_server, tmp_path):
    """Return a function that starts members of the cluster `main`, and waits until it has stored a key."""
    (tmp_path / "secret").write_text("0123456789abcdef" * 2)
    secret = ("--secret-file", str(tmp_path / "secret"))
    address = ("--cluster", "main", "--redis", redis_server.unix_url, *secret)

    def start(names):
        nodes = [start_node(name, *secret, cluster="main") for name in names]
        eventually(lambda: redpaxos("health", *address).exit_code == 0, 60)
        eventually(lambda: redpaxos("kv", "put", "colour", "blue", *address).exit_code == 0, 60)
        return nodes

    return start


@pytest.mark.parametrize(("file", "number"), [(FORMAT_1, 1), (FORMAT_2, 2)])
def test_every_released_format_is_verified_without_a_cluster(redpaxos, file, number):
    (report,) = lines_of(redpaxos("restore", str(file), "--verify-only", "-o", "json"))
    assert (report["outcome"], report["format"]) == ("verified", number)
    piped = redpaxos("restore", "--verify-only", "-", input=file.read_bytes())
    assert (piped.exit_code, piped.stdout.split()[0]) == (0, "verified:")


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        (b"", "empty"),
        (WHOLE[:-20], "damaged"),
        (WHOLE.replace(b"colour", b"dolour"), "checksum"),
        (WHOLE * 2, "checksum"),
        (gzip.compress(WHOLE), "compressed"),
        (b'{"format": 1, "release": 1}', "not a backup"),
        (WHOLE.replace(b'"format":1', b'"format":99'), "upgrade"),
    ],
    ids=["empty", "truncated", "changed", "appended", "compressed", "foreign", "newer"],
)
def test_verification_rejects_a_bad_file(redpaxos, content, reason):
    result = redpaxos("restore", "--verify-only", "-", input=content)
    assert (result.exit_code, result.stdout) == (3, "")
    assert reason in said(result)


def test_truncation_or_a_flipped_bit_is_detected_at_every_byte():
    for at in range(len(WHOLE) - 1):
        for content in (WHOLE[:at], WHOLE[:at] + bytes([WHOLE[at] ^ 1]) + WHOLE[at + 1 :]):
            with pytest.raises(RejectedError):
                BackupFile(io.BytesIO(content))


@pytest.mark.parametrize(
    "words",
    [
        ".",
        "missing --keep 1",
        "- --keep 1",
        ". --keep 0",
        "file --incremental",
        ". --keep 1 --data-dir .",
        ". --keep 1 --rescue",
        "file --keep-daily 1",
        ". --keep 1 --keep-daily 0",
    ],
)
def test_retention_needs_a_directory_a_count_and_a_running_cluster(redpaxos, words):
    result = redpaxos("backup", *words.split(), "--cluster", "main", "--redis", "memory://")
    assert result.exit_code == 2
    assert "--keep" in said(result)


@pytest.mark.parametrize("change", [{"cluster_id": "2" * 16}, {"machines": ("bank",)}, {"slot": 10**6}, {"format": 99}])
def test_retention_keeps_what_the_new_backup_does_not_supersede(tmp_path, change):
    protected = dated(tmp_path, 1, replace(HEADER, **change))
    renamed = dated(tmp_path, 2).rename(tmp_path / "main-before-upgrade.backup")
    dated(tmp_path, 3)
    new = dated(tmp_path, 4)
    (warning,) = verify_and_prune(new, Policy(1)).warnings
    assert protected.name in warning
    assert set(tmp_path.iterdir()) == {protected, renamed, new}


def test_the_new_backup_survives_a_clock_that_was_set_back(tmp_path):
    new, _, latest = (dated(tmp_path, day) for day in (1, 2, 3))
    verify_and_prune(new, Policy(2))
    assert set(tmp_path.iterdir()) == {new, latest}


def test_a_damaged_new_backup_deletes_no_older_one(tmp_path):
    good, new = dated(tmp_path, 1), dated(tmp_path, 2)
    new.write_bytes(new.read_bytes()[:-20])
    with pytest.raises(NotDoneError, match="failed verification"):
        verify_and_prune(new, Policy(1))
    assert list(tmp_path.iterdir()) == [good]


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.processes
@pytest.mark.parametrize("install", [install_unit, install_cron_job])
def test_the_scheduled_command_keeps_seven_backups(install, start_main, redpaxos, redis_server, tmp_path):
    """Starts three nodes as processes."""
    nodes = start_main(MEMBERS)
    arguments, variables, directory = install(tmp_path, redis_server.unix_url)
    result = redpaxos(*arguments, env=variables)
    assert (result.exit_code, result.stderr) == (0, "")
    assert result.stdout.startswith("saved and verified: keys 1,")
    (first,) = directory.iterdir()
    header = BackupFile(io.BytesIO(first.read_bytes())).header
    first.unlink()
    older = [dated(directory, day, header) for day in range(1, 10)]
    result = redpaxos(*arguments, env=variables)
    assert result.exit_code == 0
    assert result.stdout.splitlines()[1:] == []
    assert sorted(result.stderr.splitlines()) == [f"redpaxos: deleted {path.name}" for path in older[:3]]
    assert sorted(directory.iterdir())[:-1] == older[-6:]

    # Erasures have caused many full backups on one day. The next run may be on a new day, and then drops one more.
    burst = [directory / f"main-20200109T1{hour}0000Z.backup" for hour in range(7)]
    for path in burst:
        write_file(path, [header, Summary()])
    before = set(directory.iterdir())
    (report,) = lines_of(redpaxos(*arguments, "-o", "json", env=variables))
    kept = sorted(directory.iterdir())
    assert set(map(Path, report["deleted"])) == before - set(kept)
    assert before - {*kept, older[3]} == {older[-1], *burst[:2]}

    for node in nodes[1:]:
        node.end(signal.SIGKILL)
    assert redpaxos(*arguments, "--timeout", "0.5", env=variables).exit_code == 4
    assert sorted(directory.iterdir()) == kept


def test_the_incremental_unit_and_job_are_the_daily_ones_with_one_more_option():
    unit = dict(service("redpaxos-backup-incremental.service"))
    before, after = unit["execstart"].split(" --incremental")
    retries = {"restart": "on-failure", "restartsec": "15min"}  # The incremental unit's timer is sooner than that.
    assert unit | {"execstart": before + after} | retries == dict(service("redpaxos-backup.service"))
    _, daily, frequent = (each["spec"] for each in yaml.safe_load_all((DEPLOY / "kubernetes-backup.yaml").read_text()))
    pod = frequent["jobTemplate"]["spec"]["template"]["spec"]
    pod["containers"][0]["args"].remove("--incremental")
    assert frequent == daily | {"schedule": "5-55/10 * * * *"}
    reader = manifest("kubernetes-backup-reader.yaml", "Pod")["spec"]
    assert (reader["volumes"], reader["containers"][0]["env"]) == (pod["volumes"], pod["containers"][0]["env"])


def on_terminal(*words):
    """Run a command with a terminal as standard error. Return its standard output, and what the terminal received."""
    reader, writer = pty.openpty()
    with subprocess.Popen([*PROGRAM, *words], stdout=subprocess.PIPE, stderr=writer) as process:
        os.close(writer)
        shown = b""
        with suppress(OSError):
            while part := os.read(reader, 4096):
                shown += part
        os.close(reader)
        output = process.stdout.read()
    assert process.returncode == 0, shown
    return output, shown.decode()


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.processes
def test_progress_goes_to_the_terminal_and_is_erased(start_node, redis_server):
    """Runs a node and two commands as processes."""
    start_node("n1", "--members", "n1", cluster="shown").await_ready()
    address = ("--cluster", "shown", "--redis", redis_server.unix_url)
    _, shown = on_terminal("restore", FORMAT_1, *address)
    assert {"checking records: 1", "restoring keys: 2 of 2", "verifying keys: 2 of 2"} <= set(shown.split("\r"))
    output, shown = on_terminal("backup", "-", *address)
    assert "\rsaving keys: 1 of " in shown
    assert " \rsaved: keys" in shown
    assert BackupFile(io.BytesIO(output)).header.cluster == "shown"


def test_a_node_pod_requests_twice_the_default_quota_plus_500_mb():
    (container,) = manifest("kubernetes.yaml", "StatefulSet")["spec"]["template"]["spec"]["containers"]
    requested = int(container["resources"]["requests"]["memory"].removesuffix("Mi")) * 2**20
    assert requested >= 2 * DEFAULT_QUOTA_BYTES + 500e6


def analyze(*words):
    return subprocess.run(["systemd-analyze", *words], capture_output=True, text=True, check=True).stdout


def system_calls(group):
    """Return the system calls in one of systemd's groups, including those in its subgroups."""
    names = re.findall(r"^ +([@\w-]+)$", analyze("syscall-filter", group), re.MULTILINE)
    return {call for name in names for call in (system_calls(name) if name.startswith("@") else [name])}


@pytest.mark.needs("systemd-analyze")
@pytest.mark.parametrize("unit", UNITS)
def test_the_exposure_of_each_unit_is_below_three(unit):
    report = analyze("security", "--offline=true", DEPLOY / unit)
    assert float(re.search(r"Overall exposure level for \S+ ([\d.]+)", report)[1]) < 3


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.processes
@pytest.mark.needs("systemd-analyze", "strace")
def test_a_node_and_a_backup_use_only_what_their_units_allow(start_main, redis_server, tmp_path):
    """Traces a node from bootstrap to shutdown, and a backup."""
    commands, directories = [], []
    for unit in UNITS:
        arguments, _, directory = install_unit(tmp_path, redis_server.url, unit)
        # With -D, the child process is the traced program, so that it receives the signal.
        commands.append(["strace", "-Dfo", tmp_path / unit, sys.executable, "-Bm", "redpaxos", *arguments])
        directories.append(directory)
    with subprocess.Popen(commands[0], stderr=subprocess.PIPE) as node:
        try:
            start_main(MEMBERS[1:])
            subprocess.run(commands[1], capture_output=True, check=True)
        finally:
            node.terminate()
            node.communicate(timeout=DEADLINE_SECONDS)
    assert node.returncode == 0
    for unit, directory in zip(UNITS, directories, strict=True):
        trace = (tmp_path / unit).read_text()
        calls = set(re.findall(r"^\d+ +(\w+)\(", trace, re.MULTILINE))
        assert {"connect", "fsync"} <= calls <= system_calls(service(unit)["SystemCallFilter"])
        assert set(re.findall(r" socket\((\w+)", trace)) <= set(service(unit)["RestrictAddressFamilies"].split())
        written = set(re.findall(r'"([^"]+)", O_(?:WRONLY|RDWR)', trace)) - {os.devnull}
        assert written
        assert [path for path in written if not Path(path).is_relative_to(directory)] == []
