"""Build command handlers in each state, and submit commands to them."""

import json
from typing import Any

from redpaxos.paxos.role_group import RoleGroup
from redpaxos.protocol.effects import NOTHING, Effects, StartTimer
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import Chosen, Elected, Expired, Following, JsonCommands, Propose
from redpaxos.protocol.messages.wire import Submit
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.values import Command, Entry
from redpaxos.replica.execution.replica import Replica
from redpaxos.replica.requests.commands import SWEEP, CommandHandler
from redpaxos.storage.memory import MemoryStorage
from tests.helpers.handlers import lone_command_handler
from tests.helpers.node_context import BLUE, COMPETING_BALLOT, FIRST, SETTINGS, batch, context, empty_store, end_cycle
from tests.replica.requests.append_leader import messages

SWEEPING = Effects(timers=(StartTimer(SWEEP, SETTINGS.request_timeout_seconds / 4),))
BLUE_ENTRY = Entry(1, 0, FIRST, BLUE.id, BLUE.value)


def new_handler(store_reader: MemoryStorage | None = None, settings: Settings = SETTINGS) -> CommandHandler:
    """The command handler of node p1, which knows no leader."""
    return lone_command_handler(LOG, context(settings=settings), store_reader or empty_store())


def leading(store_reader: MemoryStorage | None = None, settings: Settings = SETTINGS) -> CommandHandler:
    """The command handler of a node that leads."""
    handler = new_handler(store_reader, settings)
    handler.handle("p1", Elected(FIRST, 0))
    handler.handle("p1", Following("p1"))
    return handler


def following() -> CommandHandler:
    """The command handler of a node that follows p2."""
    handler = new_handler()
    handler.handle("p1", Following("p2"))
    return handler


def with_blue_executed() -> MemoryStorage:
    """A store whose log begins with BLUE."""
    store_reader = empty_store()
    replica = Replica(LOG, store_reader)
    end_cycle(store_reader, replica, replica.handle("p1", Chosen(0, FIRST, batch(BLUE))))
    return store_reader


def submit(*commands: Command, attempt: int = 1, incarnation: int = 1) -> Submit:
    """A client's commands for this incarnation of the node."""
    return Submit(commands, attempt, incarnation)


def sweeps(handler: CommandHandler, count: int) -> Effects:
    """The effects of this many sweeps."""
    effects = NOTHING
    for _ in range(count):
        effects += handler.handle("p1", Expired(SWEEP))
    return effects


def rejections(effects: Effects) -> list[dict[str, Any]]:
    """The rejections that are announced."""
    return [
        json.loads(announcement.payload) for announcement in effects.announce if announcement.json_channel == "rejected"
    ]


class Proposer:
    """A replica and its command handler, with all that they have answered and proposed."""

    def __init__(self, leader="", **settings):
        self.store = empty_store()
        self.replica = Replica(LOG, self.store)
        node = context(settings=Settings(**settings))
        self.room = node.room
        self.handler = lone_command_handler(LOG, node, self.store, self.replica.appender)
        self.roles = RoleGroup("p1", [self.replica, self.handler])
        self.announced, self.proposed, self.outcomes = [], [], []
        self.receive(Following(leader))

    def receive(self, message, source="p1"):
        effects = end_cycle(self.store, self.roles, self.roles.handle(source, message))
        self.announced += messages(effects)
        self.proposed += [one for each in effects.send_local if isinstance(each, Propose) for one in each.commands]
        self.outcomes += [each.message.kind for each in effects.send]

    def publish(self, command, reply="me"):
        self.receive(JsonCommands((command,), (reply,)))

    def execute(self, *actions, ballot=COMPETING_BALLOT):
        self.receive(Chosen(self.replica.next_slot, ballot, encode_batch(ballot, actions)))

    def lead(self, recovered_count=0):
        self.receive(Following("p1"))
        self.receive(Elected(FIRST, self.replica.next_slot + recovered_count))

    def time_out(self):
        for _ in range(5):
            self.receive(Expired(SWEEP))

    def answers(self, channel="reply:me"):
        """The revision of each answer, or the start of its reason."""
        texts = [text for name, text in self.announced if name == channel]
        return [text.get("revision") or text["reason"].partition(":")[0] for text in texts]
