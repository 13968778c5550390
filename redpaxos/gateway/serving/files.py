"""Load the users file and the certificate, and reload them when they change."""

import asyncio
import logging
import ssl
from collections.abc import Callable

from redpaxos.protocol.errors import ConfigurationError
from redpaxos.support.text import read_file

_log = logging.getLogger("redpaxos.gateway")

LOOK_SECONDS = 1.0


class ChangingFiles[T]:
    """A value loaded from files that may change. If they become invalid, the last valid value stays in effect."""

    def __init__(self, paths: list[str], read: Callable[[], T]) -> None:
        """Load the value by calling `read`. A ConfigurationError from this first call propagates."""
        self._paths = paths
        self._read = read
        # Contents are compared, because Kubernetes and certbot replace links, and the modification time may stay the
        # same.
        self._contents = self._current_contents()
        self.value = read()
        self.is_valid = True

    async def follow(self, on_change: Callable[[T], object]) -> None:
        """Poll the files every second until cancelled."""
        while True:
            await asyncio.sleep(LOOK_SECONDS)
            if await asyncio.to_thread(self._read_if_changed):  # A stalled disk must not stall the gateway.
                on_change(self.value)

    def _read_if_changed(self) -> bool:
        contents = self._current_contents()
        if contents == self._contents:
            return False
        self._contents = contents
        try:
            self.value = self._read()
        except ConfigurationError as error:
            _log.error("%s; the gateway keeps using the previous version", error, extra={"event": "invalid_file"})
            self.is_valid = False
        else:
            _log.info("the gateway reloaded %s", " and ".join(self._paths), extra={"event": "file_read"})
            self.is_valid = True
        return self.is_valid

    def _current_contents(self) -> list[bytes]:
        try:
            return list(map(read_file, self._paths))
        except OSError:
            return []  # Loading the value reports the error.


def read_certificate(cert_file: str, key_file: str) -> ssl.SSLContext:
    """Return a TLS context for this certificate. Raises ConfigurationError."""
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    try:
        # With a password, OpenSSL refuses an encrypted key instead of asking on the terminal.
        context.load_cert_chain(cert_file, key_file, password=b"")
    except OSError as error:
        needed = "they must be a matching PEM pair without a passphrase"
        problem = f"cannot use the certificate {cert_file} with the key {key_file}"
        raise ConfigurationError(f"{problem}: {error.strerror}; {needed}") from error
    return context
