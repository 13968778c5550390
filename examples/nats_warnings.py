"""Log the denials that NATS sends to redpaxos_nats.py, and retry the denied subscriptions."""

import asyncio
import logging
import re
import time
from contextlib import suppress

import nats

log = logging.getLogger("redpaxos.transport.nats")

DENIAL = re.compile(r'permissions violation for (publish|subscription) to "(.+?)"')  # nats-py lowers its case.
RESUBSCRIBE_SECONDS = 3
REMEMBER_SECONDS = 60  # A denied publish is reported for this long, and a warning is not repeated sooner.
REMEMBER_COUNT = 100  # Publishers choose the subjects of their replies, so there may be any number of them.


def unexpired(deadlines):
    return {key: deadline for key, deadline in deadlines.items() if deadline > time.monotonic()}


class Warnings:
    """The part of the transport that handles the errors of its client."""

    def __init__(self):
        self.client = None
        self.error = None
        self.subscriptions = {}  # By callback.
        self._retries = {}  # By subject: the task that will subscribe again.
        self._denied_until = {}  # By subject. Other threads read it, so it is replaced instead of changed.
        self._quiet_until = {}  # By warning.

    def denied_subjects(self):
        return list(unexpired(self._denied_until))

    async def _resubscribe(self, subject):
        """NATS does not restore a denied subscription when its permission is granted."""
        await asyncio.sleep(RESUBSCRIBE_SECONDS)
        del self._retries[subject]
        with suppress(nats.errors.Error):
            for receive, subscription in list(self.subscriptions.items()):
                if subscription.subject.lower() == subject:
                    await subscription.unsubscribe()
                    self.subscriptions[receive] = await self.client.subscribe(subscription.subject, cb=receive)

    async def note_error(self, error):
        """Report the errors that NATS sends without failing any call."""
        self.error = error
        if isinstance(error, nats.errors.SlowConsumerError):
            self._warn(f"NATS drops messages on {error.sub.subject!r}, because this process is too slow")
        elif denial := DENIAL.search(str(error).lower()):
            self._note_denial(*denial.groups())

    def _note_denial(self, action, subject):
        self._warn(f"NATS denies a {action} to {subject!r}: check this user's permissions")
        denied = unexpired(self._denied_until)
        if action == "subscription":
            denied[subject] = time.monotonic() + 3 * RESUBSCRIBE_SECONDS
            if subject not in self._retries:
                self._retries[subject] = asyncio.create_task(self._resubscribe(subject))
        elif len(denied) < REMEMBER_COUNT:
            denied[subject] = time.monotonic() + REMEMBER_SECONDS
        self._denied_until = denied

    def _warn(self, warning):
        self._quiet_until = unexpired(self._quiet_until)
        if warning not in self._quiet_until and len(self._quiet_until) < REMEMBER_COUNT:
            self._quiet_until[warning] = time.monotonic() + REMEMBER_SECONDS
            log.warning("%s", warning)
