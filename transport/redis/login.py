"""Connect and authenticate with redis-py, or explain why a server cannot be used and how to fix that.

- Every wait has a timeout. Host name resolution uses the system's timeout.
- redis-py's errors are translated here, and do not propagate.

Errors from redis-py and TLS mention neither the files nor the scheme of a URL. Some servers echo the command in an
error, which may include a password, so that part is removed.
"""

import errno
import re
import ssl
from typing import Any

import redis

from redpaxos.transport.base import OPEN_FILES_ADVICE, TransportDownError
from redpaxos.transport.credentials import Credentials
from redpaxos.transport.redis.address import Address

_UNKNOWN_COMMAND = re.compile(r"(?:ERR )?unknown command \W*([\w|]+).*", re.DOTALL | re.IGNORECASE)
_FULL = {
    "max number of clients": "the server is out of connections (maxclients); raise that limit, or close other clients",
    "when used memory": (
        "the server is out of memory (maxmemory), and rejects new subscribers; free memory, or raise that limit"
    ),
}
_SLOW_ADVICE = "if latency is high, raise the timeout with ?socket_timeout=10"
# A TLS error, whose message is between OpenSSL's code and a line number in Python's source.
_TLS_REASON = re.compile(r"\[.*?\] (.*) \(_ssl\.c:\d+\)")


class LoginRefusedError(TransportDownError):
    """The server rejects the latest credentials from their source."""


def connect(address: Address, credentials: Credentials | None = None) -> Any:
    """Open a connection, and authenticate. Raises TransportDownError on failure.

    If the address has rotating credentials, fetch them, unless the caller passes the current ones in `credentials`. If
    the server rejects them, fetch new ones and retry once.
    """
    login = address.login
    refused = None  # The credentials that the server rejected in the first attempt.
    while True:
        connection = address.connection_class(**address.settings)
        try:
            if login is not None:
                credentials = credentials or login.get(refused)
                connection.credential_provider = credentials
            connection.connect()
        except (redis.RedisError, OSError, ValueError) as error:
            _free(connection)
            reason = explain_failure(error, connection)
            is_refusal = isinstance(error, redis.AuthenticationError | redis.ResponseError)
            if not is_refusal:
                raise TransportDownError(f"cannot connect: {reason}") from None
            if login is None or credentials is None:  # There is no source of other credentials.
                raise TransportDownError(f"cannot connect: {reason}") from None
            if refused is not None:
                reason = credentials.hide_in(reason)
                raise LoginRefusedError(f"cannot connect: {reason}; check what {login.name} returns") from None
            refused = credentials
            credentials = None
        else:
            return connection


def connect_to_publish(address: Address, heartbeat: bytes, credentials: Credentials | None = None) -> Any:
    """Open a connection that may publish on the heartbeat channel. Raises TransportDownError on failure."""
    connection = connect(address, credentials)
    reply = ask(connection, "PUBLISH", heartbeat, b"")
    if isinstance(reply, redis.ResponseError):
        close(connection)
        raise TransportDownError(f"cannot publish: {explain_reply(str(reply))}")
    return connection


def ask(connection: Any, *command: str | bytes) -> Any:
    """Send a command on a new connection, and return the reply, which is a redis.ResponseError if the server refuses.

    Closes the connection and raises TransportDownError if there is no reply.
    """
    try:
        connection.send_command(*command)
        return connection.read_response()
    except redis.ResponseError as error:
        return error
    except (redis.RedisError, OSError) as error:
        close(connection)
        raise TransportDownError(f"cannot connect: {explain_failure(error, connection)}") from None


def ask_mode_and_role(connection: Any) -> list[object]:
    """Return the words with which the server describes itself, such as b"cluster" and b"replica", or none."""
    reply = ask(connection, "HELLO", "2")  # This keeps RESP2.
    return reply if isinstance(reply, list) else []


def close(connection: Any) -> None:
    """Close a connection, and free its buffers."""
    connection.disconnect()
    _free(connection)


def _free(connection: Any) -> None:
    """Free the buffers of a closed connection.

    The parser has a buffer of 64 KB and refers to itself, so only the garbage collector would free it. A node seldom
    runs the collector, and would accumulate thousands of buffers during an hour-long outage.
    """
    parser = getattr(connection, "_parser", None)
    if hasattr(parser, "__dict__"):
        vars(parser).clear()


def explain_reply(reply: str) -> str:
    """Return the first sentence of a server's error. Some errors, such as the one for protected mode, fill a page."""
    sentence = reply.partition(". ")[0]
    sentence = _UNKNOWN_COMMAND.sub(r"the server has no command \1, which redpaxos needs", sentence).rstrip(". ")
    for words, meaning in _FULL.items():
        if words in sentence:
            return f"{sentence}: {meaning}"
    return sentence


def is_full(reason: str) -> bool:
    """Return whether the reason is that the server is out of connections or memory."""
    return any(words in reason for words in _FULL)


def lacks_patterns(refusal: str) -> bool:
    """Return whether the error means that the server rejects the PSUBSCRIBE command itself.

    An ACL that rejects only one pattern mentions a channel instead.
    """
    return bool(re.search(r"(?i)\b(command|psubscribe)\b", refusal)) and not is_full(refusal)


def explain_failure(error: Exception, connection: Any) -> str:
    """Return why a connection of redis-py failed. The address is left out, because the caller adds it."""
    cause = error.__context__  # redis-py raises its error while handling the socket or TLS error.
    system_reason = cause.strerror if isinstance(cause, OSError) else None
    reason = system_reason or explain_reply(str(error))
    if isinstance(cause, ssl.SSLCertVerificationError):
        reason = f"the server's certificate was rejected: {cause.verify_message.rstrip('.')}"
    advice = _advice(cause, str(error), connection)
    return _TLS_REASON.sub(r"\1", reason) + (f"; {advice}" if advice else "")


def _advice(cause: BaseException | None, text: str, connection: Any) -> str:
    """Return advice on fixing a failure, or an empty string.

    `text` is the message of redis-py's error, and `cause` is the underlying socket or TLS error.
    """
    has_tls = isinstance(connection, redis.SSLConnection)
    files = ", ".join(filter(None, (connection.ca_certs, connection.certfile, connection.keyfile))) if has_tls else ""
    # Python's ssl module has no class for a failed handshake, and only names it in its message.
    names_handshake = "handshake" in str(cause)
    match cause:
        case ssl.SSLCertVerificationError(verify_code=18 | 19 | 20 | 21):  # From an unknown issuer.
            return "set the trusted certificates with rediss://…?ssl_ca_certs=FILE"
        case ssl.SSLCertVerificationError(verify_code=62 | 64):  # For another name or address.
            return "use a host name that matches it, or rediss://…?ssl_check_hostname=false"
        case ssl.SSLCertVerificationError(verify_code=85 | 86 | 89 | 92):  # An extension is missing or not critical.
            return "reissue it or its CA, or use rediss://…?ssl_exclude_verify_flags=VERIFY_X509_STRICT"
        case ssl.SSLCertVerificationError():
            return ""
        case ssl.SSLError() if "PEM" in str(cause) or "X509" in str(cause):
            return f"check the PEM files of the URL, and ssl_password if a key is encrypted: {files}"
        case FileNotFoundError() | IsADirectoryError() | PermissionError() if files:
            return f"check the PEM files of the URL: {files}"
        case OSError(errno=errno.EMFILE | errno.ENFILE):
            return OPEN_FILES_ADVICE
        case _ if text.startswith("Timeout") and not names_handshake:
            return _SLOW_ADVICE
    # No cause above matches. A server that hangs up without a reply often disagrees with the URL about TLS.
    has_hung_up = isinstance(cause, ssl.SSLError | ConnectionResetError | BrokenPipeError) or "closed by server" in text
    # redis-py says "connecting" until the socket is open and the handshake is over.
    was_connecting = "connecting" in text
    if has_tls and was_connecting:
        if not (has_hung_up or names_handshake):
            return ""  # The failure came before TLS began, as when nothing listens on the port.
        # A server that is out of connections cannot say so before the handshake.
        first_guess = _SLOW_ADVICE if isinstance(cause, TimeoutError) else "it may be out of connections (maxclients)"
        return f"{first_guess}; if it does not speak TLS, use redis://"
    if has_tls and has_hung_up:
        return "if it requires client certificates, use rediss://…?ssl_certfile=FILE&ssl_keyfile=FILE"
    # A server that speaks TLS hangs up on plain text.
    return "if it speaks TLS, use rediss://" if has_hung_up and type(connection) is redis.Connection else ""
