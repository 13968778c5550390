"""The long verification run: `python -m tests.verification.prove`, or `make prove`.

The default counts are sized for an hour on two fast cores. It takes hours with `--full`, and days with `--large`.
It can be stopped at any time, and resumes where it left off.

Each engine runs up to its count, even if another has failed. The output is in proof/ENGINE.log, and the results are in
proof/results.json. Each failure is printed with the command that reproduces it. Work that has passed is not repeated,
even if the code has changed. To verify other code, with new seeds, remove proof/.
"""

import fcntl
import os
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import CancelledError, Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from secrets import randbelow
from threading import Event
from typing import BinaryIO

import click
import msgspec
from msgspec import Struct

from tests.helpers.parts import REPEAT, write_json
from tests.verification.prove.engines import ENGINES, FULL_COUNTS, IN_BACKGROUND, LARGE_COUNTS, Engine
from tests.verification.prove.standing import ShowProgress, last_line, shown

_NAMES = [engine.name for engine in ENGINES]
_LOOK_SECONDS = 0.5
_GRACE_SECONDS = 30.0


class Ended(Struct, frozen=True):
    """An engine's result for a given count. The exit code is 0 if it found nothing."""

    count: int
    code: int
    seconds: float
    last_line: str
    # The commands that reproduce its findings.
    repeat: list[str] = []


class Proof(Struct):
    """The master seed, and the result of each engine."""

    seed: int
    results: dict[str, Ended] = {}


def run_engine(
    engine: Engine, count: int, directory: Path, seed: int, show_progress: ShowProgress = lambda said: None
) -> Ended:
    """Run an engine up to this count, log its output, and report its progress. An interrupt stops the engine."""
    log, command = directory / f"{engine.name}.log", engine.command(count, directory, seed)
    began = time.monotonic()
    with log.open("ab") as output:
        _lock(output, engine.name)
        first_byte = output.tell()
        # Use a separate session, so that an interrupt reaches only the engine, which stops its processes cleanly.
        process = subprocess.Popen(command, stdout=output, stderr=subprocess.STDOUT, start_new_session=True)
        try:
            while process.poll() is None:
                show_progress(engine.standing(directory) or last_line(log, first_byte))
                with suppress(subprocess.TimeoutExpired):
                    process.wait(_LOOK_SECONDS)
        except BaseException:
            _stop(process)
            raise
    lines = log.read_bytes()[first_byte:].decode(errors="replace").splitlines()
    repeat = [line.removeprefix(REPEAT) for line in lines if line.startswith(REPEAT)]
    if process.returncode and not repeat:
        # The same command reruns whatever failed.
        repeat = [shlex.join(command)]
    return Ended(count, process.returncode, round(time.monotonic() - began, 1), last_line(log, first_byte), repeat)


@contextmanager
def in_background(engine: Engine, count: int, directory: Path, seed: int) -> Iterator[Future[Ended]]:
    """Run an engine during the block, and stop it if the block ends first."""
    has_left = Event()

    def stop_if_left(_: str) -> None:
        if has_left.is_set():
            raise CancelledError

    with ThreadPoolExecutor(1) as pool:
        try:
            yield pool.submit(run_engine, engine, count, directory, seed, stop_if_left)
        finally:
            has_left.set()


def _lock(output: BinaryIO, name: str) -> None:
    """Lock the log for as long as any process of the engine has it open, even if its parent was killed."""
    try:
        fcntl.flock(output, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        raise click.ClickException(
            f"{name} is still running, for another run or for one that was killed: wait for it, or end it"
        ) from None


def _stop(process: subprocess.Popen[bytes]) -> None:
    """Interrupt an engine, and kill its remaining processes after a grace period."""
    process.send_signal(signal.SIGINT)
    try:
        process.wait(_GRACE_SECONDS)
    except subprocess.TimeoutExpired:
        pass
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def read_proof(directory: Path) -> Proof:
    """Return the run that was started in this directory, or a new one with a new seed."""
    path = directory / "results.json"
    return msgspec.json.decode(path.read_bytes(), type=Proof) if path.exists() else Proof(randbelow(10**9))


def write_proof(directory: Path, proof: Proof) -> None:
    write_json(directory / "results.json", proof)


def _run_all(counts: dict[Engine, int], directory: Path, proof: Proof) -> None:
    """Run these engines, and save and print the result of each."""
    with ExitStack() as stack:
        started = {
            engine: stack.enter_context(in_background(engine, count, directory, proof.seed))
            for engine, count in counts.items()
            if engine.name in IN_BACKGROUND
        }
        for engine in sorted(counts, key=lambda engine: engine in started):
            count = counts[engine]
            if engine in started:
                click.echo(f"{engine.name}: {count:,} {engine.unit}, in the background since the start …")
                ended = started[engine].result()
            else:
                click.echo(f"{engine.name}: {count:,} {engine.unit} …")
                with shown() as show_progress:
                    ended = run_engine(engine, count, directory, proof.seed, show_progress)
            proof.results[engine.name] = ended
            write_proof(directory, proof)
            verdict = "passed" if ended.code == 0 else f"FAILED with exit code {ended.code}"
            click.echo(f"  {verdict}, {ended.seconds:.0f} s: {ended.last_line}")
            for command in ended.repeat:
                click.echo(f"  {REPEAT}{command}")


@click.command(help=__doc__)
@click.option("--full", is_flag=True, help="Use the full counts.")
@click.option("--large", is_flag=True, help="Use the large counts.")
@click.option("--scale", default=1.0, show_default=True, help="The fraction of each engine's count.")
@click.option("--only", type=click.Choice(_NAMES), multiple=True, help="Only these engines.")
@click.option(
    "--directory",
    type=click.Path(path_type=Path),
    default=Path("proof"),
    show_default=True,
    help="Where to save logs and progress.",
)
def main(*, full: bool, large: bool, scale: float, only: tuple[str, ...], directory: Path) -> None:
    """Run the engines that have not passed yet."""
    proof = read_proof(directory)
    write_proof(directory, proof)
    results = proof.results
    whole_counts = (FULL_COUNTS if full or large else {}) | (LARGE_COUNTS if large else {})
    counts = {}
    for engine in ENGINES:
        count = max(1, round(whole_counts.get(engine.name, engine.count) * scale))
        known = results.get(engine.name)
        if (only and engine.name not in only) or (known is not None and known.code == 0 and known.count >= count):
            continue
        counts[engine] = count
    _run_all(counts, directory, proof)
    wrong = [name for name, ended in results.items() if ended.code != 0]
    click.echo(
        f"{len(results)} of {len(ENGINES)} engines have run" + (f"; look at: {', '.join(wrong)}" if wrong else "")
    )
    sys.exit(bool(wrong))


if __name__ == "__main__":
    # Treat other termination signals like Ctrl-C, but respect `nohup`.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        if number != signal.SIGHUP or signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, signal.default_int_handler)
    try:
        main(standalone_mode=False)
    except click.Abort, KeyboardInterrupt:
        sys.exit("stopped; run the same command to resume")
    except click.ClickException as error:
        error.show()
        sys.exit(2)
