"""Run the program `redpaxos`, also as `python -m redpaxos`."""

import gc
import os
import signal
import sys


def main() -> None:
    """Run the command line. Ctrl-C ends it quietly, also while it is still being imported."""
    if os.getpid() == 1:  # A container's first process gets only the signals that it handles.
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))  # As a shell reports it.
    try:
        from redpaxos.cli import main as run

        run()
    except KeyboardInterrupt:
        sys.exit(130)  # As a shell reports Ctrl-C: 128 plus SIGINT.
    finally:
        # Python would search all modules for garbage as it ends, which is a quarter of a short command's time.
        gc.freeze()


if __name__ == "__main__":
    main()
