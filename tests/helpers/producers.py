"""Send values through a producer, and inspect the log and the producer's record."""

from concurrent.futures import Future
from typing import Any

from redpaxos import Client, ConflictError, Decision, IdUsedError
from redpaxos.protocol.settings import Settings
from tests.helpers.cluster import eventually

KEY = "ids/producer/#/p"
DAY_SECONDS = 24 * 60 * 60
EXPIRING = Settings(duplicate_window_days=8 / DAY_SECONDS)


def values_in(client: Client) -> list[Any]:
    return [entry.value for entry in client.log()]


def send_all(client: Client, values: Any, **options: Any) -> list[Future[Decision]]:
    with client.producer(**options) as producer:
        return [producer.send(value) for value in values]


def await_expiry(client: Client, batch_id: str) -> None:
    """Trim the whole log, and wait until this id is free again."""

    def is_used() -> bool:
        try:
            client.propose("lookup", id=batch_id, if_last_revision=0)
        except ConflictError:
            return False
        except IdUsedError:
            return True
        raise AssertionError("the log is empty")

    client.trim(client.end_revision())
    eventually(lambda: not is_used(), 60)


def position(client: Client, **options: object) -> int:
    with client.producer(id="p", **options) as producer:
        return producer.resume()
