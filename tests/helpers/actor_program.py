"""Run one actor of a release that has no `redpaxos actor run`, with the basic arguments of that command."""

import logging
import signal
import sys
from argparse import ArgumentParser

from redpaxos import textbook


def main() -> None:
    parser = ArgumentParser(description=__doc__)
    for argument in ("role", "name", "--cluster", "--redis", "--members", "--data-dir", "--config"):
        parser.add_argument(argument)
    given = parser.parse_args()
    logging.basicConfig(level=logging.INFO)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    options = {"config": given.config} if given.config else {}  # Releases before 0.9 lack this option.
    network = textbook.redis_network(given.redis, cluster=given.cluster, **options)
    kind = getattr(textbook, given.role.title())
    with kind.start(network, given.name, given.members.split(","), data_dir=given.data_dir) as actor:
        actor.actor_stopped.wait()
    sys.exit(1)


if __name__ == "__main__":
    main()
