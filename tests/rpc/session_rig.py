"""One session of a client, whose leader the test plays.

Each method returns the Calls that the client has sent because of it.
"""

from functools import partial
from math import inf

from redpaxos.errors import NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.protocol.messages.wire import Call, CallDeclined, Result, ResultKind, Results
from redpaxos.protocol.settings import CallSettings
from redpaxos.protocol.values import Operations
from redpaxos.rpc.sessions import PendingOperation
from tests.rpc.rig import SEARCH, Rig

SESSION = 4
DONE, NOT_DONE, UNKNOWN, REJECTED = type(None), NotDoneError, OutcomeUnknownError, RejectedError


class SessionRig(Rig):
    """The test names each operation by a ticket."""

    def __init__(self, **settings):
        super().__init__(settings=CallSettings(**settings))
        self.session = self.engine.sessions.use(60.0)
        self.operations, self.targets, self.nonce = {}, [], 0  # The targets are those of the last Calls.
        self._reported = set()

    def calls(self):
        sent = [(target, message) for target, message in self.sent() if isinstance(message, Call)]
        self.targets = [target for target, _ in sent]
        for _, call in sent:
            self.nonce = getattr(call.actions[0], "nonce", self.nonce)
        return [call for _, call in sent]

    def submit(self, *tickets, body=b"x", machines=None, timeout=inf):
        for ticket, machine in zip(tickets, machines or ["kv"] * len(tickets), strict=True):
            self.operations[ticket] = PendingOperation(machine, body, timeout=timeout)
        self.run_pass(*(partial(self.session.submit, self.operations[ticket]) for ticket in tickets))
        return self.calls()

    def lead(self, node="p1", incarnation=3):
        self.names(node, node, incarnation)
        return self.calls()

    def open(self, *sessions):
        self.receive(
            "p1",
            Results(tuple(Result(number, self.nonce, ResultKind.OPENED, (b"",)) for number in sessions or [SESSION])),
        )
        return self.calls()

    def answer(self, *numbers, kind=ResultKind.DONE, session=SESSION):
        self.receive("p1", Results(tuple(Result(session, number, kind, (b"r",)) for number in numbers)))
        return self.calls()

    def decline(self, calls, node="p1", reason="no node leads", leader=""):
        (call,) = calls
        self.receive(node, CallDeclined(call.attempt, reason, leader))
        return self.calls()

    def after(self, seconds):
        self.wait(seconds)
        return self.calls()

    def seconds_to_search(self):
        seconds = self.wait_to_send()
        assert self.sent() == [SEARCH]
        return seconds

    def outcomes(self):
        """Return the tickets that have ended since the last call, with the kind of their error."""
        ended = [
            ticket
            for ticket, pending in self.operations.items()
            if pending.reply.done() and ticket not in self._reported
        ]
        self._reported.update(ended)
        return [(ticket, type(self.error(ticket))) for ticket in ended]

    def error(self, ticket):
        return self.operations[ticket].reply.outcomes[0][1]

    def unended(self):
        return self.engine.sessions.open_count, self.engine.sessions.open_bytes


def located(timeout=inf, **settings):
    """Return a session that has asked the leader, p1 in its 3rd incarnation, to open it. Ticket 1 waits."""
    rig = SessionRig(**settings)
    rig.submit(1, timeout=timeout)
    rig.lead()
    return rig


def opened(timeout=inf, **settings):
    """Return an open session in which ticket 1 is in flight as operation 1."""
    rig = located(timeout, **settings)
    rig.open()
    return rig


def idle(*, keeps=False):
    """Return a session that was opened a second ago, with nothing in flight."""
    rig = opened()
    rig.session.ephemerals.update(["key"] if keeps else [])
    rig.answer(1)
    rig.outcomes()
    rig.after(1.0)
    return rig


def actions_in(calls):
    return [action for call in calls for action in call.actions]


def numbers_in(calls):
    """Return the operation numbers in each Call."""
    runs = [[action for action in call.actions if isinstance(action, Operations)] for call in calls]
    return [[number for run in each for number in range(run.number, run.end_number)] for each in runs]
