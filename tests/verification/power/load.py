"""The load between two power failures, and the checks of what the cluster has acknowledged."""

from collections.abc import Callable, Sequence
from random import Random

from redis import Redis

from redpaxos.client import Client
from tests.helpers.cluster import eventually
from tests.verification.nemesis.published import Publisher, check_logs
from tests.verification.nemesis.published_streams import StreamPublisher

RETENTION_ENTRIES = 1500
"""More than the load appends between two checks, so every entry is checked after the failure that follows it."""
_DEADLINE_SECONDS = 60
_MOST_BURSTS = 3


class Load:
    """Proposals with new and repeated ids, appends to streams, and a key."""

    def __init__(self, connect: Callable[[], Client], connection: Redis, chance: Random) -> None:
        # Each use gets a new client, because an old one would wait for the revisions that it has seen.
        self._connect = connect
        self._chance = chance
        self._plain = Publisher(connection, connection.pubsub())
        self._streams = StreamPublisher(connection, connection.pubsub(), chance)
        self._key_value: bytes | None = None

    def close(self) -> None:
        self._plain.subscription.close()
        self._streams.subscription.close()

    @property
    def entries(self) -> dict[int, str]:
        """The value of each acknowledged entry, by its revision."""
        plain = {revision: value for value, revision in self._plain.revisions.items()}
        return plain | {revision: value for revision, (_, _, value, _) in self._streams.entries.items()}

    def put_key(self) -> None:
        self._key_value = self._chance.randbytes(2000)
        with self._connect() as client:
            client.kv.put("key", self._key_value, timeout=_DEADLINE_SECONDS)

    def run(self, is_cut: Callable[[], bool]) -> None:
        """Publish until `is_cut()`, or else up to a random point at which requests are in flight."""
        for _ in range(self._chance.randrange(_MOST_BURSTS)):
            self._publish_burst(is_cut)
            self._plain.wait(unless=is_cut)
            self._streams.wait(unless=is_cut)
            if is_cut():
                return
        self._publish_burst(is_cut)
        self._plain.wait(left_count=self._chance.randrange(150), unless=is_cut)

    def _publish_burst(self, is_cut: Callable[[], bool]) -> None:
        ids = [self._chance.randbytes(self._chance.randint(16, 64)).hex() for _ in range(150)]
        ids += self._chance.choices([*self._plain.revisions, *ids], k=50)
        self._chance.shuffle(ids)
        appends = self._streams.draw()
        # Single proposals take the fast path, whose slots are written lazily.
        single_count = self._chance.randint(1, 20)
        for each in ids[:single_count]:
            self._plain.publish([each])
            self._plain.wait(unless=is_cut)
        for index in range(10):
            self._plain.publish(ids[single_count + index :: 10])
            self._streams.publish(appends[index::10])

    def receive_late_answers(self) -> None:
        """Take the answers that the nodes sent just before they died. Those count as acknowledgements too."""
        for publisher in (self._plain, self._streams):
            while publisher.receive(0.05):
                pass

    def check(self, replicas: Sequence[str]) -> None:
        """Require that nothing acknowledged is lost. Then retry the open requests, and compare every replica's log."""
        with self._connect() as client:
            # This comes before any retry, which could append a lost entry again.
            self._check_survival(client)
            self._plain.wait()
            self._streams.wait()
            first_retained = max(1, len(self.entries) - RETENTION_ENTRIES + 1)
            check_logs(client, self._plain.revisions, self._streams, first_retained, replicas)

    def _check_survival(self, client: Client) -> None:
        kept: dict[int, str] = {}

        def read() -> None:
            log = client.log(None, needs_quorum=True, timeout=2)
            kept.update({entry.revision: entry.value for entry in log})

        eventually(read, _DEADLINE_SECONDS)
        first = min(kept, default=1)
        lost = sorted(number for number, value in self.entries.items() if number >= first and kept.get(number) != value)
        assert not lost, f"{len(lost)} acknowledged entries are lost, from revision {lost[0]} on"
        item = client.kv.get("key", timeout=_DEADLINE_SECONDS)
        assert (item and item.value) == self._key_value, "the last value of a key is lost"
