"""Take backups of a log that is being trimmed. Each one must fail, or equal the cluster at its moment."""

from contextlib import suppress
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from redpaxos.admin.backup.chain import open_backup
from redpaxos.admin.backup.scheduled import add_backup
from redpaxos.errors import NotDoneError
from redpaxos.simulation.scenarios.plan import CLUSTER
from tests.helpers.backup_checker import Payments, at_stage
from tests.helpers.retention import PURGING
from tests.simulation.directed.running import ONE_NODE, DirectedSimulation, quiet_plan

# A node resumes its purge if a backup is silent for a minute.
_STALL_SECONDS = 65.0


def overtaken_backups(seed):
    """A trim overtakes each backup of a chain. During one backup, its node restarts or its client stalls."""
    return DirectedSimulation(quiet_plan(seed, ONE_NODE, **PURGING), _take_backups).run()


def _take_backups(run, client):
    payments = Payments(client)

    def restart():
        run.nodes["n1"].stop()
        run.nodes["n1"].start()

    def overtake(fault):
        payments.trim(kept_count=run.rng.randrange(6))
        fault()

    with TemporaryDirectory() as directory:
        for fault in (lambda: None, lambda: None, run.rng.choice((restart, partial(run.sleep, _STALL_SECONDS)))):
            payments.append(6)
            progress = at_stage(run.rng.choice(("saving keys", "saving log entries")), partial(overtake, fault))
            with suppress(NotDoneError):
                added = add_backup(client, CLUSTER, Path(directory), 9, incremental=True, timeout=10, progress=progress)
                with added.path.open("rb") as file, run.checking("backups"):
                    payments.check(open_backup(file))
        assert any(Path(directory).iterdir()), "no backup has succeeded"
