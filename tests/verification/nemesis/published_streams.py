"""Appends to streams on the JSON channel for published.py, and a model of the entries that they must become."""

import json
import time
from collections import defaultdict
from itertools import pairwise

_ACCOUNT_COUNT = 16
_CONTESTED = ("contested/0", "contested/1", "contested/2")
_REPLY = "streams"


def _rows(entries):
    return [(entry.revision, entry.stream, entry.version, entry.value) for entry in entries]


class StreamPublisher:
    """Writes to streams of three kinds, and checks each answer against all earlier ones.

    An account has one writer, which must never conflict. Contested streams have several. A dormant stream is written
    rarely, so that its entries are usually trimmed before the next append names its last version.
    """

    def __init__(self, connection, subscription, chance):
        self.connection = connection
        self.subscription = subscription
        self.chance = chance
        self.requests = {}
        self.unanswered = set()
        self.committed = []
        self.conflict_count = 0
        # The stream, version, value and time of each acknowledged entry, by its revision.
        self.entries = {}
        self.last_versions = defaultdict(int)
        subscription.subscribe(f"redpaxos:test:reply:{_REPLY}")

    def draw(self):
        """Return the ids of new requests, and of some committed ones. All earlier requests must be answered."""
        chance = self.chance
        names = [f"account/{number}" for number in range(_ACCOUNT_COUNT)]
        names += [f"dormant/{number}" for number in chance.sample(range(12), 3)]
        chance.shuffle(names)
        ids = []
        while names:
            count = chance.choice((1, 1, 2, 3))
            ids.append(self._add({name: self.last_versions[name] for name in names[:count]}))
            names = names[count:]
        for _ in range(60):
            names = chance.sample(_CONTESTED, chance.choice((1, 1, 2)))
            # No condition is ahead of its stream, so a retry of a request that has conflicted cannot succeed.
            ids.append(self._add({name: chance.choice((None, None, self.last_versions[name])) for name in names}))
        ids += chance.sample(self.committed, min(20, len(self.committed)))
        chance.shuffle(ids)
        return ids

    def _add(self, conditions):
        request_id = self.chance.randbytes(16).hex()
        # A store keeps the slots of these few appends in pieces.
        padding = "." * 20_000 if request_id.startswith("0") else ""
        self.requests[request_id] = [
            {
                "stream": stream,
                "values": [f"{request_id} {stream} {index}{padding}" for index in range(self.chance.choice((1, 1, 3)))],
                "if_version": version,
            }
            for stream, version in conditions.items()
        ]
        return request_id

    def publish(self, ids):
        pipeline = self.connection.pipeline(transaction=False)
        for each in ids:
            parts = self.requests[each]
            content = {"appends": parts}
            if len(parts) == 1 and len(parts[0]["values"]) == 1:
                (part,) = parts
                content = {"value": part["values"][0], "stream": part["stream"], "if_version": part["if_version"]}
            pipeline.publish("redpaxos:test:propose", json.dumps({"id": each, "reply": _REPLY, **content}))
        pipeline.execute()
        self.unanswered.update(ids)

    def wait(self, unless=lambda: False):
        """Wait until every request has a final answer, and retry after each silence."""
        deadline = time.monotonic() + 60
        while self.unanswered and not unless():
            assert time.monotonic() < deadline, f"{len(self.unanswered)} appends got no answer"
            if not self.receive(0.3):
                self.publish(sorted(self.unanswered))

    def receive(self, timeout_seconds):
        """Take the next message, and return whether there was one."""
        message = self.subscription.get_message(timeout=timeout_seconds)
        if message is not None and message["type"] == "message":
            self._take(json.loads(message["data"]))
        return message is not None

    def _take(self, answer):
        if answer.get("reason", "").startswith("unknown:"):
            return
        self.unanswered.discard(answer["id"])
        parts = self.requests[answer["id"]]
        if "reason" in answer:
            assert answer.get("stream") in _CONTESTED, answer
            assert answer["id"] not in self.committed, answer
            conditions = {part["stream"]: part["if_version"] for part in parts}
            assert answer["last_version"] > conditions[answer["stream"]], (parts, answer)
            self.conflict_count += 1
            return
        if answer["revision"] not in self.entries:
            self.committed.append(answer["id"])
        last_versions = answer.get("last_versions") or {answer["stream"]: answer["version"]}
        revision = answer["revision"]
        for part in parts:
            stream = part["stream"]
            former = last_versions[stream] - len(part["values"])
            assert part["if_version"] in (None, former), (parts, answer)
            self.last_versions[stream] = max(self.last_versions[stream], last_versions[stream])
            for version, value in enumerate(part["values"], former + 1):
                entry = stream, version, value, answer["time"]
                assert self.entries.setdefault(revision, entry) == entry, (parts, answer)
                revision += 1

    def by_stream(self):
        """Return the revision, version and value of each stream's entries. Versions must count 1, 2, 3."""
        streams = defaultdict(list)
        for revision, (stream, version, value, _) in sorted(self.entries.items()):
            assert version == len(streams[stream]) + 1, (stream, version, revision)
            streams[stream].append((revision, version, value))
        return streams

    def check_reads(self, client, first_revision, node=None):
        """Require that reads by prefix and backwards have every kept entry. All appends must be answered.

        The latest entries are usually in a store's buffer, and the others in its database.
        """
        kept = [
            (revision, *entry[:3]) for revision, entry in sorted(self.entries.items()) if revision >= first_revision
        ]
        for prefix in ("account/", "dormant/1", "contested/", "none/"):
            read = client.log(first_revision, prefix=prefix, node=node)
            assert _rows(read) == [row for row in kept if row[1].startswith(prefix)], (node, prefix)
        for name in {row[1] for row in kept[-5:]}:
            own = [row for row in reversed(kept) if row[1] == name]
            assert _rows(client.stream(name).read(backwards=True, limit=len(own), node=node)) == own, (node, name)

    def check_node(self, client, node, first_revision):
        """Require that a node that has caught up has each stream's kept entries, last version and times."""
        log = list(client.log(first_revision, node=node))
        assert all(one.time <= other.time for one, other in pairwise(log))
        found = {
            entry.revision: (entry.stream, entry.version, entry.value, round(entry.time.timestamp() * 1000))
            for entry in log
            if entry.stream
        }
        assert found == {revision: entry for revision, entry in self.entries.items() if revision >= first_revision}
        self.check_reads(client, first_revision, node)
        listed = {each.name: each.last_version for each in client.streams(timeout=60)}
        assert listed == {name: len(entries) for name, entries in self.by_stream().items()}
        for name, entries in self.by_stream().items():
            stream = client.stream(name)
            assert stream.last_version(node=node) == len(entries), (node, name)
            if kept := [entry for entry in entries if entry[0] >= first_revision]:
                read = stream.read(kept[0][1], node=node)
                assert [(entry.revision, entry.version, entry.value) for entry in read] == kept, (node, name)
