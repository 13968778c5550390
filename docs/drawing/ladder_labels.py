"""Short labels for the messages in the manual's sequence diagrams."""

import msgspec

from redpaxos.cli.slot_printer import describe_operation
from redpaxos.protocol.messages import keys as kv
from redpaxos.protocol.messages.leadership import AskReady, Ready, Resigned, TakeOver
from redpaxos.protocol.messages.reads import Answer, ConfirmLeader, LeaderConfirmed, Read
from redpaxos.protocol.messages.wire import (
    Accept,
    Accepted,
    AskChosen,
    AskVotes,
    ChosenPage,
    Decided,
    Echo,
    FindLeader,
    Heartbeat,
    LeaderInfo,
    LeadershipTransferred,
    Nack,
    Outcome,
    Prepare,
    Probe,
    ProbeReply,
    Promise,
    Submit,
    TransferLeadership,
    VotesPage,
    WireMessage,
)
from redpaxos.tracing.ladder import describe_ballot, describe_value


def label(message: WireMessage) -> str:  # noqa: C901 - one line a message.
    """Return the type of the message and its most important fields."""
    match message:
        case Prepare():
            return f"Prepare {describe_ballot(message.ballot)}"
        case Promise():
            votes = ", ".join(f"{describe_ballot(vote.ballot)} {describe_value(vote.value)}" for vote in message.votes)
            return f"Promise {describe_ballot(message.ballot)}{f' ({votes})' if votes else ''}"
        case Accept() | Decided():
            value = describe_value(message.value, describe_operation)
            return f"{type(message).__name__} {describe_ballot(message.ballot)} {message.slot}:{value}"
        case Accepted():
            return f"Accepted {describe_ballot(message.ballot)} {message.first_slot}"
        case Nack():
            return f"Nack: {describe_ballot(message.promised)}"
        case Resigned(transferee=transferee) if transferee:
            return f"Resigned: {transferee}"
        case Heartbeat() | Echo() | AskReady() | Ready() | TakeOver() | Resigned():
            return f"{type(message).__name__} {describe_ballot(message.ballot)}"
        case ProbeReply():
            return f"ProbeReply: {'a' if message.hears_leader else 'no'} leader"
        case Probe():
            return "Probe"
        case Submit():
            return f"Submit {', '.join(command.value.decode() for command in message.commands)}"
        case Outcome():
            entry = f" {message.entries[0].value.decode()}" if message.entries else ""
            return f"{message.kind.name}{entry}{f' to {message.leader}' if message.kind.name == 'REDIRECT' else ''}"
        case FindLeader():
            return "FindLeader"
        case LeaderInfo():
            return f"LeaderInfo {message.leader or 'none'}"
        case TransferLeadership():
            return f"TransferLeadership {message.transferee}"
        case LeadershipTransferred():
            return f"{message.kind.name} {message.leader} leads"
        case AskChosen():
            return f"AskChosen {message.first_slot}"
        case ChosenPage():
            return f"ChosenPage {', '.join(describe_value(value) for _, value in message.values)}"
        case AskVotes():
            return f"AskVotes {message.first_slot}"
        case VotesPage():
            return f"VotesPage {', '.join(describe_value(vote.value) for vote in message.votes)}"
        case _:
            return _store_label(message)


def _store_label(message: WireMessage) -> str:
    """Return the label of a message that reads a key, and the type of any other."""
    match message:
        case Read(question=question):
            return f"get {msgspec.msgpack.decode(question, type=kv.Get).key}"
        case Answer(body=body):
            return msgspec.msgpack.decode(body, type=kv.Found).items[0].value.decode()
        case ConfirmLeader() | LeaderConfirmed():
            return f"{type(message).__name__} {describe_ballot(message.ballot)}"
        case _:
            return type(message).__name__
