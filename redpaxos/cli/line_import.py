"""Append the values of a JSON Lines file to the log through a producer, for `redpaxos propose --lines`."""

import hashlib
import os
import secrets
import sys
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import closing, contextmanager, nullcontext
from pathlib import Path
from typing import BinaryIO

import click

from redpaxos.cli.exit_codes import ExitCode, exit_code_of, say
from redpaxos.cli.json_lines import LineError, read_values
from redpaxos.cli.options import Cluster
from redpaxos.cli.output import print_result
from redpaxos.client import thread_of
from redpaxos.client.producer import ID_CHARACTERS, Producer
from redpaxos.decisions import Decision
from redpaxos.errors import IdUsedError, OutcomeUnknownError, RedpaxosError, RejectedError


class _Tally:
    """Counts the committed lines, and tracks the first uncommitted one."""

    def __init__(self, start_revision: int, advance: Callable[[], None]) -> None:
        self.pending: deque[tuple[int, Future[Decision]]] = deque()  # Each with its line number.
        self.appended_count = 0
        self.skipped_count = 0
        self.first_revision: int | None = None
        self.last_revision: int | None = None
        self.last_version: int | None = None
        self._start_revision = start_revision  # Entries below it are from an earlier run.
        self._advance = advance

    def collect(self, *, waits: bool = False) -> None:
        """Count the pending lines that are committed, in order, and stop at the first that failed.

        With `waits`, wait for the lines that are still in flight. Otherwise stop at the first of them.
        """
        while self.pending:
            _, future = self.pending[0]
            if not (waits or future.done()) or future.exception() is not None:
                return
            self.pending.popleft()
            self.last_revision = future.result().revision
            self.last_version = future.result().version
            self.first_revision = self.first_revision or self.last_revision
            if self.last_revision < self._start_revision:
                self.skipped_count += 1
            else:
                self.appended_count += 1
            self._advance()


def import_lines(
    path: str,
    import_id: str | None,
    if_last_revision: int | None,
    cluster: Cluster,
    timeout: float,
    *,
    stream_name: str | None = None,
    if_version: int | None = None,
    as_json: bool,
) -> int:
    """Append the file's lines, print a summary, and return the exit code.

    Skip any line that was already appended by an earlier run with the same id.
    """
    if import_id is not None and len(import_id) > ID_CHARACTERS:
        raise click.BadParameter(f"with --lines it has at most {ID_CHARACTERS} characters", param_hint="--id")
    with _open(path) as stream:
        is_file = path != "-" and Path(path).is_file()
        total = _checked_count(stream) if is_file else None
        with cluster.connect() as client:
            start_revision = client.end_revision(needs_quorum=True, timeout=timeout)
            if import_id is None and is_file:
                import_id = _id_of_file(path)
            elif import_id is None:
                import_id = secrets.token_hex(16)
                say(f"if this import stops, resume it with --id {import_id}")  # Print now, in case of a kill.
            resume = f"repeat the command with --id {import_id} to resume without duplicates"
            producer = client.producer(
                id=import_id,
                stream=stream_name,
                if_version=if_version,
                if_last_revision=if_last_revision,
                timeout=timeout,
            )
            try:
                with _progress_bar(total) as advance:
                    tally = _Tally(start_revision, advance)
                    _send_all(stream, producer, tally)
            except KeyboardInterrupt:
                say(f"interrupted: {resume}")
                raise
            except LineError as error:
                say(f"{error}; the lines before it are in the log: correct it, and {resume}")
                return ExitCode.USAGE
            except RedpaxosError as error:
                tally.collect()
                where = thread_of(client).where
                is_other_stream = isinstance(error, IdUsedError) and error.decision.stream != (stream_name or "")
                if is_other_stream:
                    say(f"{error}; resume with the same --stream, or choose another --id to import all lines")
                else:
                    say(_failure(error, tally.pending[0][0], import_id, where, resume) if tally.pending else str(error))
                return exit_code_of(error) or ExitCode.NOT_DONE
    _print_summary(tally, import_id, stream_name, as_json=as_json)
    return ExitCode.DONE


@contextmanager
def _open(path: str) -> Iterator[BinaryIO]:
    try:
        opened = nullcontext(sys.stdin.buffer) if path == "-" else open(path, "rb")  # noqa: SIM115 - entered below.
    except OSError as error:
        raise click.BadParameter(f"cannot read {path}: {error.strerror}", param_hint="--lines") from error
    with opened as stream:
        yield stream


def _checked_count(file: BinaryIO) -> int:
    """Validate and count the values, then rewind. All lines are checked first because appends cannot be undone."""
    try:
        total = sum(1 for _ in read_values(file))
    except LineError as error:
        raise click.BadParameter(f"{error}; nothing was appended", param_hint="--lines") from error
    file.seek(0)
    return total


def _id_of_file(path: str) -> str:
    """Return the import's id, which is based on the file's name.

    An id based on the contents would change when the file is edited. The edit would then go undetected, and all lines
    would be imported again.
    """
    name = Path(path).resolve().name
    is_valid_id = name.isprintable() and len(name) <= ID_CHARACTERS
    return name if is_valid_id else hashlib.sha256(os.fsencode(name)).hexdigest()


def _send_all(stream: BinaryIO, producer: Producer, tally: _Tally) -> None:
    with producer, closing(read_values(stream)) as values:
        for number, value in values:
            tally.pending.append((number, producer.send(value)))
            tally.collect()
        tally.collect(waits=True)


@contextmanager
def _progress_bar(total: int | None) -> Iterator[Callable[[], None]]:
    """Yield a function that counts one value. On a terminal, show a temporary progress bar on standard error."""
    if not sys.stderr.isatty():
        yield lambda: None
        return
    from rich.console import Console
    from rich.progress import BarColumn, MofNCompleteColumn, Progress, TimeRemainingColumn

    columns = "importing", BarColumn(), MofNCompleteColumn(" of "), TimeRemainingColumn()
    with Progress(*columns, console=Console(stderr=True), transient=True) as progress:
        task = progress.add_task("", total=total)
        yield lambda: progress.advance(task)


def _failure(error: RedpaxosError, line: int, import_id: str, where: str, resume: str) -> str:
    """Return the error message for an import whose first uncommitted line is `line`."""
    if isinstance(error, IdUsedError):
        problem = f"line {line} differs from revision {error.decision.revision}, which was imported in its place"
        advice = "restore the file to resume, or choose another --id to import all of its lines"
        return f"{problem} with id {import_id}; nothing was appended: {advice}"
    if isinstance(error, OutcomeUnknownError):
        return f"the outcome from line {line} on is unknown, because {where} did not answer in time: {resume}"
    stopped = f"stopped at line {line}: {error}"
    return stopped if isinstance(error, RejectedError) else f"{stopped}; {resume}"


def _print_summary(tally: _Tally, import_id: str, stream_name: str | None, *, as_json: bool) -> None:
    record = {
        "id": import_id,
        "appended": tally.appended_count,
        "skipped": tally.skipped_count,
        "first_revision": tally.first_revision,
        "last_revision": tally.last_revision,
    }
    text = f"appended {tally.appended_count} {'value' if tally.appended_count == 1 else 'values'}"
    if tally.skipped_count:
        text += f", skipped {tally.skipped_count} imported earlier with id {import_id}"
    if tally.last_revision is not None:
        text += f"; the last is at revision {tally.last_revision}"
    if stream_name is not None:
        record |= {"stream": stream_name, "last_version": tally.last_version}
    if tally.last_version:
        text += f", version {tally.last_version} of stream {stream_name}"
    print_result(record, text, as_json=as_json)
