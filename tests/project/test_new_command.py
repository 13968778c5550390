"""A new key-value command fails the type check until everything about it is stated."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
KV = "redpaxos/machines/kv"
PRINTER = "redpaxos/cli/slot_printer.py"
ENCODER = "redpaxos/rpc/kv_messages.py"
UNION = "\nKeyValueCommand = "
TRIAL = "\nclass Trial(Struct, frozen=True, array_like=True, tag=99):\n    value: bytes\n"


def function_at(path, line):
    above = "\n".join((ROOT / path).read_text().splitlines()[:line])
    return re.findall(r"def (\w+)", above)[-1]


@pytest.mark.slow
def test_mypy_asks_for_the_execution_gate_size_quota_and_printing_of_a_new_command(tmp_path):
    """Takes seconds, because it runs mypy without a cache."""
    messages = "redpaxos/protocol/messages/keys.py"
    changed = tmp_path / "messages.py"
    changed.write_text((ROOT / messages).read_text().replace(UNION, f"{TRIAL}{UNION}Trial | "))
    incomplete = tmp_path / "incomplete.py"
    incomplete.write_text("from redpaxos.machines.kv.traits import Traits\nTraits()\n")
    options = ["--follow-imports=skip", "--cache-dir", tmp_path / "cache", "--shadow-file", messages, changed]
    command = [sys.executable, "-m", "mypy", *options, messages, KV, PRINTER, ENCODER, incomplete]
    output = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False).stdout

    unhandled = re.findall(r'(\S+):(\d+): error: .*"assert_never" has incompatible type "Trial"', output)
    functions = {function_at(path, int(line)) for path, line in unhandled}
    assert functions == {"_execute", "traits_of", "_steps_of", "_normalized", "_key_value_command"}, output
    assert '"release", "written_bytes", "returns_values", "is_ephemeral" in call to "Traits"' in output
    guide = (ROOT / "CONTRIBUTING.md").read_text()
    assert [name for name in functions if f"{name}`" not in guide] == []
