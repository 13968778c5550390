"""Call a function in a fork of this process."""

import os
from collections.abc import Callable

REFUSED = "RejectedError: the client was created before this process was forked: connect in the process that uses it"


def in_a_fork(call: Callable[[], object]) -> str:
    """Call a function in a fork of this process, and return the exception as text."""
    reading, writing = os.pipe()
    if not (child := os.fork()):
        message = "nothing"
        try:
            call()
        except BaseException as error:
            message = f"{type(error).__name__}: {error}"
        finally:
            os.write(writing, message.encode())
            os._exit(0)
    os.close(writing)
    with os.fdopen(reading) as pipe:
        message = pipe.read()
    os.waitpid(child, 0)
    return message
