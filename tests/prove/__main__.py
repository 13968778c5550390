"""The long proof: `python -m tests.prove`, or `make prove`.

It is sized for four hours on two cores, and with `--large` for days. It may be stopped at any time, and goes on where
it was.

Every engine runs up to its count, one after the other. How far it is can be watched; all that it says is in
proof/ENGINE.log, and how it ended in proof/results.json. With `--scale 0.01` each does a hundredth, which shows that
all of them run. For each failure the command that repeats it is printed. What has ended well is not done again,
whatever has changed since. For a proof of other code, with new seeds, remove proof/.
"""

import fcntl
import os
import shlex
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from secrets import randbelow
from typing import BinaryIO

import click
import msgspec
from msgspec import Struct

from tests.parts import REPEAT, write_json
from tests.prove.engines import ENGINES, LARGE_COUNTS, Engine
from tests.prove.standing import Tell, last_line, shown

_NAMES = [engine.name for engine in ENGINES]
_LOOK_SECONDS = 0.5
_PATIENCE_SECONDS = 30.0


class Ended(Struct, frozen=True):
    """How an engine ended when it had done so much; 0 if it found nothing."""

    count: int
    code: int
    seconds: float
    last_line: str
    # The commands that repeat what it found.
    repeat: list[str] = []


class Proof(Struct):
    """The seed that everything is drawn from, and how each engine ended."""

    seed: int
    results: dict[str, Ended] = {}


def run_engine(engine: Engine, count: int, directory: Path, seed: int, tell: Tell = lambda said: None) -> Ended:
    """Let it run up to this count, keep all that it says, and tell how far it is; whoever interrupts stops it."""
    log, command = directory / f"{engine.name}.log", engine.command(count, directory, seed)
    began = time.monotonic()
    with log.open("ab") as output:
        _lock(output, engine.name)
        first_byte = output.tell()
        # In a session of its own, so that Ctrl-C reaches the engine alone, which ends its processes in good order.
        process = subprocess.Popen(command, stdout=output, stderr=subprocess.STDOUT, start_new_session=True)
        try:
            while process.poll() is None:
                tell(engine.standing(directory) or last_line(log, first_byte))
                with suppress(subprocess.TimeoutExpired):
                    process.wait(_LOOK_SECONDS)
        except BaseException:
            _stop(process)
            raise
    lines = log.read_bytes()[first_byte:].decode(errors="replace").splitlines()
    repeat = [line.removeprefix(REPEAT) for line in lines if line.startswith(REPEAT)]
    if process.returncode and not repeat:
        # What went wrong is done again by the same command.
        repeat = [shlex.join(command)]
    return Ended(count, process.returncode, round(time.monotonic() - began, 1), last_line(log, first_byte), repeat)


def _lock(output: BinaryIO, name: str) -> None:
    """Hold the log for as long as any process of the engine has it open, even where the one that started it
    was killed.
    """
    try:
        fcntl.flock(output, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        raise click.ClickException(
            f"{name} is still at work, for another run or for one that was killed: wait for it, or end it"
        ) from None


def _stop(process: subprocess.Popen[bytes]) -> None:
    """Interrupt an engine, and kill what is left of it after a while."""
    process.send_signal(signal.SIGINT)
    try:
        process.wait(_PATIENCE_SECONDS)
    except subprocess.TimeoutExpired:
        pass
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def read_proof(directory: Path) -> Proof:
    """Return the proof that was begun in this directory, or a new one with a seed of its own."""
    path = directory / "results.json"
    return msgspec.json.decode(path.read_bytes(), type=Proof) if path.exists() else Proof(randbelow(10**9))


def write_proof(directory: Path, proof: Proof) -> None:
    write_json(directory / "results.json", proof)


@click.command(help=__doc__)
@click.option("--large", is_flag=True, help="Take the large counts.")
@click.option("--scale", default=1.0, show_default=True, help="What share of each engine's count.")
@click.option("--only", type=click.Choice(_NAMES), multiple=True, help="Only these engines.")
@click.option(
    "--directory",
    type=click.Path(path_type=Path),
    default=Path("proof"),
    show_default=True,
    help="Where everything is kept.",
)
def main(*, large: bool, scale: float, only: tuple[str, ...], directory: Path) -> None:
    """Run what has not ended well yet."""
    proof = read_proof(directory)
    write_proof(directory, proof)
    results = proof.results
    for engine in ENGINES:
        whole_count = LARGE_COUNTS.get(engine.name, engine.count) if large else engine.count
        count = max(1, round(whole_count * scale))
        known = results.get(engine.name)
        if (only and engine.name not in only) or (known is not None and known.code == 0 and known.count >= count):
            continue
        click.echo(f"{engine.name}: {count:,} {engine.unit} …")
        with shown() as tell:
            ended = results[engine.name] = run_engine(engine, count, directory, proof.seed, tell)
        write_proof(directory, proof)
        click.echo(
            f"  {'nothing is wrong' if ended.code == 0 else f'ENDED WITH {ended.code}'}, "
            f"{ended.seconds:.0f} s: {ended.last_line}"
        )
        for command in ended.repeat:
            click.echo(f"  {REPEAT}{command}")
    wrong = [name for name, ended in results.items() if ended.code != 0]
    click.echo(
        f"{len(results)} of {len(ENGINES)} engines have run" + (f"; look at: {', '.join(wrong)}" if wrong else "")
    )
    sys.exit(bool(wrong))


if __name__ == "__main__":
    # Whoever ends it in another way means the same as by Ctrl-C; `nohup` has to be heard.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        if number != signal.SIGHUP or signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, signal.default_int_handler)
    try:
        main(standalone_mode=False)
    except (click.Abort, KeyboardInterrupt):
        sys.exit("stopped; the same command goes on")
    except click.ClickException as error:
        error.show()
        sys.exit(2)
