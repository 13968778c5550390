"""Ask Sentinels where the primary of a service is."""

from collections import deque
from typing import Any

from redpaxos.transport.base import TransportDownError
from redpaxos.transport.redis.address import Address
from redpaxos.transport.redis.explanations import explain_reply
from redpaxos.transport.redis.login import ask, close, connect


class Sentinels:
    """The Sentinels of one address, for one thread. It keeps asking the same one over one connection, until that fails."""

    def __init__(self, address: Address) -> None:
        self._address = address
        self._sentinels = deque(address.sentinels)  # The first is the one to ask.
        self._connection: Any = None

    def find_primary(self) -> Address:
        """Return the address of the primary. Raises TransportDownError if no Sentinel names one."""
        reasons = []
        for _ in range(len(self._sentinels)):
            try:
                return self._ask()
            except TransportDownError as error:
                advice = "; check sentinel_username and sentinel_password" if _is_about_login(str(error)) else ""
                reasons.append(f"Sentinel {self._sentinels[0].name}: {error}{advice}")
                self.turn_to_next()
        raise TransportDownError(", and ".join(sorted(reasons)))

    def turn_to_next(self) -> None:
        """Close the connection, and ask another Sentinel next time. This one may be cut off, and may have missed a fail-over."""
        if self._connection is not None:
            close(self._connection)
            self._connection = None
        self._sentinels.rotate(-1)

    def _ask(self) -> Address:
        connection, self._connection = self._connection or connect(self._sentinels[0]), None
        reply = ask(connection, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", self._address.service)
        self._connection = connection
        match reply:
            case [bytes(host), bytes(port)] if port.isdigit():
                return self._address.at(host.decode(errors="replace"), int(port))
            case None:
                raise TransportDownError(f"it knows no service {self._address.service!r}")
        raise TransportDownError(explain_reply(str(reply)))


def _is_about_login(reason: str) -> bool:
    return "password" in reason or "Authentication" in reason
