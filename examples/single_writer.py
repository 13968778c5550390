"""A stream has one writer at a time, and each new writer fences its predecessor.

Start the tutorial's cluster, and run `python examples/single_writer.py`. Set REDPAXOS_REDIS to use a different Redis
server. In an application, take a lock before you create a Writer, so that two writers do not keep fencing each other.
"""

import redpaxos


class Writer:
    """Appends to a stream until another writer is created."""

    def __init__(self, cluster: redpaxos.Client, name: str) -> None:
        self.stream = cluster.stream("journal")
        # This marker changes the stream's version, so every later append of the predecessor fails.
        self.version = self.stream.append({"writer": name})[-1].version

    def append(self, *values: object) -> None:
        """Append the values, or raise ConflictError if this writer is fenced."""
        entries = self.stream.append(*values, if_version=self.version)
        self.version = entries[-1].version


if __name__ == "__main__":
    with redpaxos.connect(cluster="demo") as cluster:
        old = Writer(cluster, "host-1")
        old.append("a", "b")
        new = Writer(cluster, "host-2")
        try:
            old.append("late")
        except redpaxos.ConflictError:
            print("host-1 is fenced")
        new.append("c")
