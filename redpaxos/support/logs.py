"""Log from a thread whose work must continue, whatever a program's filters and handlers do."""

import logging
import sys
from contextlib import suppress
from typing import Any


class GuardedLog(logging.LoggerAdapter[logging.Logger]):
    """A logger that raises no Exception. `logging` itself passes on the errors of filters and of custom handlers."""

    def log(self, level: int, msg: object, *args: object, **kwargs: Any) -> None:
        """Log a line, or else write it to standard error."""
        try:
            self.logger.log(level, msg, *args, stacklevel=2, **kwargs)
        except Exception as error:
            with suppress(Exception):
                sys.stderr.write(f"{str(msg) % args} (logging has failed with {type(error).__name__})\n")
