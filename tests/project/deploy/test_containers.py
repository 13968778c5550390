"""`make containers` stays away from a user's clusters, and fails without an engine. Docker is a fake here."""

import json
import os
import re
import subprocess
import sys

import pytest
import yaml

from tests.project.deploy.sandbox import ROOT, CheckError, Sandbox


@pytest.fixture(scope="module")
def sandbox(tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch:
        for name in ("COMPOSE_PROJECT_NAME", "COMPOSE_FILE", "MAKEFLAGS", "P1_NAME"):
            patch.setenv(name, "of-the-user")
        return Sandbox(tmp_path_factory.mktemp("sandbox"))


def test_the_copy_shares_no_project_image_or_port_with_the_user(sandbox):
    files = {file.stem: yaml.safe_load(file.read_text()) for file in sandbox.directory.glob("docker/*.yaml")}
    assert {stem: file.get("name") for stem, file in files.items()} == {
        "actors": f"{sandbox.name}-actors",
        "compose": sandbox.name,
        "publish": None,
        "roles": f"{sandbox.name}-roles",
    }
    services = [service for file in files.values() for service in file["services"].values()]
    images = {service["image"] for service in services if "image" in service}
    assert images == {sandbox.name, f"{sandbox.name}-shop", "${REDPAXOS_REDIS_IMAGE:-redis:8-trixie}"}
    ports = {port.split(":")[1] for service in services for port in service.get("ports", ())}
    assert ports == {"", *map(str, sandbox.ports.values())}
    assert "of-the-user" not in sandbox.environment.values()


def test_a_linked_compose_file_is_left_unchanged(tmp_path, monkeypatch):
    for name in ("docker", "copy"):
        (tmp_path / name).mkdir()
    for name in (".dockerignore", "Makefile"):
        (tmp_path / name).touch()
    (tmp_path / "mine.yaml").write_text("name: mine")
    (tmp_path / "docker/mine.yaml").symlink_to(tmp_path / "mine.yaml")
    monkeypatch.setattr("tests.project.deploy.sandbox.ROOT", tmp_path)
    copy = Sandbox(tmp_path / "copy")
    assert (copy.directory / "docker/mine.yaml").read_text() == f"name: {copy.name}-mine"
    assert (tmp_path / "mine.yaml").read_text() == "name: mine"


def test_the_manual_has_each_block_that_the_checks_run_and_none_names_a_users_image_or_volume(sandbox):
    wanted = re.findall(r'printed\("(.+?)"\)', (ROOT / "tests/project/deploy/containers.py").read_text())
    text = "".join(map(sandbox.printed, wanted))
    assert re.findall(r"(?:FROM|image:) (\S+)", text) == [sandbox.name]
    assert set(re.findall(r"docker (\w+)", text)) == {"compose"}


@pytest.mark.parametrize(
    ("edit", "named"),
    [
        ({"name": "mine"}, "mine"),
        ({"services": {"n1": {"build": {}, "image": "redpaxos"}}}, "redpaxos"),
        ({"volumes": {"n1": {"name": "precious"}}}, "precious"),
        ({"networks": {"default": {"name": "shared"}}}, "shared"),
        ({"services": {"n1": {"volumes": [{"type": "bind", "source": "/srv/n1"}]}}}, "/srv/n1"),
        ({"services": {"n1": {"environment": {"REDPAXOS_REDIS": "redis://127.0.0.1:1"}}}}, "another Redis server"),
    ],
)
def test_a_file_that_was_edited_to_use_real_data_is_refused(sandbox, monkeypatch, edit, named):
    resolved = {"name": sandbox.name, "volumes": {}, "networks": {}, "services": {}} | edit
    monkeypatch.setattr(sandbox, "run", lambda script: json.dumps(resolved))
    with pytest.raises(CheckError, match=f"uses {named},"):
        sandbox.configuration("docker/compose.yaml")


def test_without_an_engine_it_fails_and_says_so(tmp_path):
    (tmp_path / "docker").write_text('#!/bin/sh\n[ "$1 $2" = "compose version" ] && echo 2.29.1')
    (tmp_path / "docker").chmod(0o755)
    # Without site-packages, as on a machine that has only Python and Docker.
    command = [sys.executable, "-S", "-m", "tests.project.deploy.containers"]
    environment = {"PATH": f"{tmp_path}:{os.defpath}"}
    result = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
    assert result.returncode == 1
    assert result.stderr.splitlines()[-1].startswith("make containers needs a Docker engine that runs")
