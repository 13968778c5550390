"""Run many fuzz cases. Each is determined by the seed and its number, so it can be replayed.

Cases run in blocks. Each block has its own target, so a case depends only on the earlier cases in its block, and blocks
can run in parallel.
"""

from collections import Counter
from collections.abc import Callable
from random import Random

from msgspec import Struct, field

from tests.verification.fuzz.range import TARGETS
from tests.verification.fuzz.shots import Case

BLOCK_COUNT = 250


class Finding(Struct, frozen=True):
    """A failed case: the problem, the original payload, and the shrunk payload that shows the same problem."""

    number: int
    target: str
    way: str
    wrong: str
    channel: str
    payload_hex: str
    shrunk_hex: str


class Result(Struct):
    """The number of cases per kind of corruption and per target, and the first failure."""

    ways: Counter[str] = field(default_factory=Counter)
    targets: Counter[str] = field(default_factory=Counter)
    finding: Finding | None = None


def run(end: int, seed: int, first: int = 0) -> Result:
    """Run whole blocks from `first` to `end`, or until a case fails."""
    result = Result()
    for start in range(first, end, BLOCK_COUNT):
        name, draw, run_case = _block(seed, start // BLOCK_COUNT)
        for number in range(start, start + BLOCK_COUNT):
            case = draw()
            result.ways[case.way] += 1
            result.targets[name] += 1
            if wrong := run_case(case):
                shrunk = _shrink(seed, number, case, wrong)
                result.finding = Finding(number, name, case.way, wrong, case.channel, case.payload.hex(), shrunk.hex())
                return result
    return result


def _block(seed: int, block: int) -> tuple[str, Callable[[], Case], Callable[[Case], str]]:
    """Return the name of a block's target, and its functions to generate and to run a case."""
    names = sorted(TARGETS)
    name = names[block % len(names)]
    target = TARGETS[name](Random(f"{seed}/{block}"))
    return name, target.draw, target.run_case


def replay(seed: int, number: int, payload: bytes | None = None) -> tuple[Case, str]:
    """Replay a block up to this case, optionally replacing its payload. Return the case and its problem, if any."""
    _, draw, run_case = _block(seed, number // BLOCK_COUNT)
    for _ in range(number % BLOCK_COUNT):
        run_case(draw())
    case = draw()
    return case, run_case(case if payload is None else Case(case.way, case.channel, payload, case.expected))


def _shrink(seed: int, number: int, case: Case, wrong: str) -> bytes:
    """Remove parts of the payload as long as it still causes the same problem."""
    payload, length, tries = case.payload, max(1, len(case.payload) // 2), 0
    while length and tries < 60:
        for start in range(0, len(payload), length):
            tries += 1
            shorter = payload[:start] + payload[start + length :]
            if replay(seed, number, shorter)[1] == wrong:
                payload = shorter
                break
        else:
            length //= 2
    return payload
