"""Code decides by an error's type, so that a better message changes no behaviour."""

import ast
import re
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
TEXT = re.compile(
    r"(str|repr)\((\w+\.)*_?(error|cause|refusal|failure|exception)\)|(\w+\.)*_?(reason|refusal|problem|error)"
)
# The one reader of the nodes' reasons, and the checkers that judge those reasons.
EXEMPT = ("redpaxos/rpc/refusals.py", "redpaxos/simulation/checkers/")
# How many places in each file read a text for which no type exists.
KNOWN = {
    # The errors of Python, msgspec, redis-py and the servers.
    "redpaxos/apscheduler/host.py": 1,
    "redpaxos/cli/actor_process/tasks.py": 2,
    "redpaxos/cli/entry_lines.py": 2,
    "transport/redis/finders.py": 2,
    "transport/redis/login.py": 4,
    "transport/redis/urls.py": 2,
    # Text that is stored, or that a message carries, where it is decoded.
    "redpaxos/admin/backup/source.py": 1,
    "redpaxos/consumers/redaction.py": 1,
    "redpaxos/consumers/retries.py": 1,
    "redpaxos/machines/kv/old_consumers.py": 2,
    "redpaxos/machines/raised.py": 1,
    # These only choose advice, the wording of a log line, or the label of a metric.
    "redpaxos/admin/broker.py": 1,
    "redpaxos/admin/doctor.py": 3,
    "redpaxos/channels/request_lines.py": 1,
    "redpaxos/cli/options.py": 3,
    "redpaxos/event_loop/metering/meter.py": 3,
    "redpaxos/replica/requests/command_responses.py": 1,
    # The module compares its own constants, and raises no error with them.
    "transport/redis/dialer.py": 2,
}


def is_text(node):
    return TEXT.fullmatch(ast.unparse(node).removesuffix(".lower()").removesuffix(".args[0]")) is not None


def is_wording(node):
    if isinstance(node, ast.Tuple | ast.List | ast.Set):
        return any(map(is_wording, node.elts))
    if isinstance(node, ast.Constant):
        return isinstance(node.value, str | bytes) and len(node.value) > 0
    return ast.unparse(node).rpartition(".")[2].isupper()


def decides_by_text(node):
    match node:
        case ast.Compare(left=left, ops=[ast.In() | ast.NotIn() | ast.Eq() | ast.NotEq()], comparators=[right]):
            return (is_wording(left) and is_text(right)) or (is_wording(right) and is_text(left))
        case ast.Call(func=ast.Attribute(value=text, attr="startswith" | "endswith" | "find")):
            return is_text(text)
        case ast.Call(func=ast.Attribute(attr="search" | "match" | "fullmatch"), args=arguments):
            return any(map(is_text, arguments))
    return False


def count_in(source):
    return sum(map(decides_by_text, ast.walk(ast.parse(source))))


@pytest.mark.parametrize(
    ("source", "count"),
    [
        ('"full" in str(error)', 1),
        ("str(error) != NO_QUORUM", 1),
        ("str(refusal) in (NO_LOG, wire.OVERLOADED)", 1),
        ('answer.reason.startswith("unknown")', 1),
        ('re.search("full", str(error).lower())', 1),
        ("str(error) != reported", 0),
        ("isinstance(error, OverQuotaError)", 0),
    ],
)
def test_a_decision_by_text_is_recognized(source, count):
    assert count_in(source) == count


@pytest.mark.slow
def test_no_further_place_decides_by_the_text_of_an_error():
    paths = [path for folder in ("redpaxos", "actors", "transport") for path in (ROOT / folder).rglob("*.py")]
    counts = {path.relative_to(ROOT).as_posix(): count_in(path.read_text()) for path in paths}
    assert {name: count for name, count in counts.items() if count and not name.startswith(EXEMPT)} == KNOWN
