"""Ask a process whether it is ready."""

from contextlib import closing, suppress
from http.client import HTTPConnection

from tests.helpers.cluster import DEADLINE_SECONDS


def has_answer(port, status, text=""):
    """Return whether /ready answers with this status and text."""
    with suppress(OSError), closing(HTTPConnection("127.0.0.1", port, timeout=DEADLINE_SECONDS)) as connection:
        connection.request("GET", "/ready")
        response = connection.getresponse()
        return text in response.read().decode() and response.status == status
    return False
