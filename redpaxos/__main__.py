"""Entry point of the `redpaxos` command and of `python -m redpaxos`."""

import gc
import os
import signal
import sys


def main() -> None:
    """Run the command line. Ctrl-C exits quietly, even during the import."""
    if os.getpid() == 1:  # PID 1 in a container receives only the signals that it handles.
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))  # The shell's convention.
    try:
        from redpaxos.support.imports import collector_paused

        with collector_paused():
            from redpaxos.cli import main as run

        run()
    except KeyboardInterrupt:
        sys.exit(130)  # The shell's exit status for Ctrl-C: 128 plus SIGINT.
    finally:
        # Skip the garbage collection at exit, which takes a quarter of a short command's run time.
        gc.freeze()


if __name__ == "__main__":
    main()
