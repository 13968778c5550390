"""Python reads this wherever a block of the README starts it: all clients are recorded, and leave a history as they
end.
"""

import atexit
import os
from pathlib import Path

import redpaxos.asyncio
import redpaxos.client
import redpaxos.node  # Its annotations need Client as a class, and a node's own clients are not recorded.
from redpaxos.simulation.linearizability.history import write_history
from tests.helpers.histories import Chronicle

_chronicle = Chronicle()


@atexit.register
def _leave_history() -> None:
    operations = _chronicle.operations()
    if operations:
        (Path(os.environ["TEST_HISTORIES"]) / f"{os.getpid()}.jsonl").write_bytes(write_history(operations))


redpaxos.client.Client = _chronicle.client  # type: ignore[misc, assignment]
