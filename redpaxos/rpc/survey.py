"""Ask the nodes for the settings that a client has to respect."""

from typing import NamedTuple

import msgspec
from msgspec import Struct

from redpaxos.protocol.effects import EVERYONE
from redpaxos.protocol.messages.wire import AskReport, Report, WireMessage
from redpaxos.rpc.connection import Connection

_SURVEY_SECONDS = 2.0
_REPEAT_SECONDS = 0.25
_DAY_SECONDS = 24 * 60 * 60


class Limits(NamedTuple):
    """The settings of a cluster. A setting is None if no node has reported it."""

    window_seconds: float | None  # How long ids are kept; infinite if they never expire.
    value_bytes: int | None


class _Report(Struct):
    """The part of a status report that a survey needs."""

    node: str
    members: frozenset[str]
    leader: str = ""
    settings: dict[str, float] = {}


async def survey(connection: Connection) -> Limits:
    """Return the leader's size limit, and the longest duplicate window of the leader and a majority of the members.

    One node with a short window does not make the cluster delete ids, so that node must not decide the result.
    """
    settings: dict[str, dict[str, float]] = {}  # By node.
    leader = ""

    def is_complete(source: str, message: WireMessage) -> bool:
        nonlocal leader
        if not isinstance(message, Report):
            return False
        report = msgspec.json.decode(message.json, type=_Report)
        settings[report.node] = report.settings
        if report.leader == report.node:
            leader = report.node
        return bool(leader) and 2 * len(report.members & settings.keys()) > len(report.members)

    deadline = connection.loop.now + _SURVEY_SECONDS
    await connection.ask(EVERYONE, AskReport(), deadline, accept=is_complete, repeat_seconds=_REPEAT_SECONDS)
    days = [each["duplicate_window_days"] or float("inf") for each in settings.values() if each]
    window_seconds = max(days) * _DAY_SECONDS if days else None
    value_bytes = settings.get(leader, {}).get("value_bytes")
    value_limit = int(value_bytes) if value_bytes else None
    return Limits(window_seconds, value_limit)
