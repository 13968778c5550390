"""A client process like player.py that also publishes conditional, batched and ordered appends on the JSON channel.

Each value names what was promised for it, so judge.py can check the log even for a publisher that was killed:

    if/REVISION/ID        it directly follows that revision
    batch/ID/INDEX/COUNT  all values of the list are consecutive
    chain/NAME/INDEX      it comes after the value with the index before
"""

import json
import time

import redis

from redpaxos.simulation.linearizability.history import RecordedOutcome
from tests.helpers.histories import LOG
from tests.verification.nemesis.player import CAST, Player, Table, main

_RETRY_SECONDS = 0.3
_PAUSE_SECONDS = 0.1
_MOST_VALUES = 8


class Publisher(Player):
    """Publishes requests without the library, and repeats them until they have final answers."""

    def __init__(self, table: Table, name: str) -> None:
        super().__init__(table, name)
        self._prefix = f"redpaxos:{table.cluster}"
        self._connection = redis.Redis.from_url(table.url)
        self._subscription = self._connection.pubsub(ignore_subscribe_messages=True)
        self._subscription.subscribe(f"{self._prefix}:reply:{name}")

    def publish(self, requests: list[dict]) -> list[dict]:
        """Keep all requests in flight, record the outcome of each value, and return the answers."""
        begun = {
            request["id"]: [
                self.voice.begin(self.name, LOG, ("propose", value))
                for value in request.get("values") or [request["value"]]
            ]
            for request in requests
        }
        waiting = {request["id"]: request for request in requests}
        answers = []
        retry_at = 0.0
        while waiting and not self.stop.is_set():
            if time.monotonic() >= retry_at:
                retry_at = time.monotonic() + _RETRY_SECONDS
                self._send(list(waiting.values()))
            answer = self._receive()
            if answer.get("id") not in waiting or answer.get("reason", "").startswith("unknown:"):
                continue
            _check_answer(waiting.pop(answer["id"]), answer)
            answers.append(answer)
            for offset, operation in enumerate(begun[answer["id"]]):
                if "revision" in answer:
                    self.voice.end(operation, RecordedOutcome.DONE, answer["revision"] + offset)
                else:
                    self.voice.end(operation, RecordedOutcome.NOT_DONE)
        return answers

    def _send(self, requests: list[dict]) -> None:
        # Skipping one stands for a lost message, which its successors must not overtake.
        for request in requests:
            if self.random.random() > 0.02:
                self._connection.publish(f"{self._prefix}:propose", json.dumps({**request, "reply": self.name}))

    def _receive(self) -> dict:
        message = self._subscription.get_message(timeout=_PAUSE_SECONDS)
        return json.loads(message["data"]) if message else {}

    def draw_batch(self, name: str) -> list[str]:
        """Return the values of a list."""
        count = self.random.randint(1, _MOST_VALUES)
        return [f"batch/{name}/{index}/{count}" for index in range(count)]


def _check_answer(request: dict, answer: dict) -> None:
    """Require the request's own first entry, or a conflict with a later revision."""
    if "revision" in answer:
        values = request.get("values", [])
        assert answer["value"] == (values[0] if values else request["value"]), (request, answer)
        assert answer.get("count", 0) == len(values), (request, answer)
    else:
        assert answer["reason"].startswith("conflict:"), (request, answer)
        assert answer["last_revision"] > request["if_last_revision"], (request, answer)


class ConditionalPublisher(Publisher):
    """Appends a value, perhaps with a list after it, at the last revision that it knows."""

    _last_revision = 0

    def turn(self, value: str) -> None:
        # A conflict tells the last revision, so an immediate second try often succeeds.
        for request_id in (f"{value}a", f"{value}b"):
            first = f"if/{self._last_revision}/{request_id}"
            others = self.draw_batch(request_id) if self.random.random() < 0.3 else []
            content = {"values": [first, *others]} if others else {"value": first}
            length = self.voice.begin(self.name, LOG, ("length",))
            for answer in self.publish([{"id": request_id, "if_last_revision": self._last_revision, **content}]):
                if "revision" in answer:
                    self._last_revision = answer["revision"] + len(others)
                    self.voice.end(length, RecordedOutcome.NOT_DONE)
                    return
                self._last_revision = answer["last_revision"]
                self.voice.end(length, RecordedOutcome.DONE, self._last_revision)


class BatchPublisher(Publisher):
    """Appends lists of values."""

    def turn(self, value: str) -> None:
        self.publish([{"id": value, "values": self.draw_batch(value)}])
        self.stop.wait(_PAUSE_SECONDS)


class OrderedPublisher(Publisher):
    """Keeps several requests in flight, each of which must follow the one before."""

    _sent_count = 0

    def turn(self, value: str) -> None:
        first = self._sent_count
        self._sent_count += self.random.randint(1, _MOST_VALUES)
        self.publish([self._request(index) for index in range(first, self._sent_count)])
        self.stop.wait(_PAUSE_SECONDS)

    def _request(self, index: int) -> dict:
        name = f"chain/{self.name}/{index}"
        condition = {"after": f"chain/{self.name}/{index - 1}"} if index else {}
        return {"id": name, "value": name, **condition}


if __name__ == "__main__":
    main((*CAST, ("if", ConditionalPublisher), ("batch", BatchPublisher), ("chain", OrderedPublisher)))
