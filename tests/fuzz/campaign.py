"""Shoot many shots. Each is a function of the seed and its number, so it can be replayed.

Shots come in blocks. A block has a target of its own, so a shot depends on those before it in its block alone, and
blocks can be shot side by side.
"""

from collections import Counter
from collections.abc import Callable
from random import Random

from msgspec import Struct, field

from tests.fuzz.range import TARGETS
from tests.fuzz.shots import Shot

BLOCK_COUNT = 250


class Finding(Struct, frozen=True):
    """A shot that was taken wrongly: what was wrong, the shot as it was drawn, and the least payload that shows the
    same.
    """

    number: int
    target: str
    way: str
    wrong: str
    channel: str
    payload_hex: str
    shrunk_hex: str


class Result(Struct):
    """How often each way and each target was shot, and the first shot that was taken wrongly."""

    ways: Counter[str] = field(default_factory=Counter)
    targets: Counter[str] = field(default_factory=Counter)
    finding: Finding | None = None


def run(end: int, seed: int, first: int = 0) -> Result:
    """Shoot whole blocks from the first shot to the end, or until a shot is taken wrongly."""
    result = Result()
    for start in range(first, end, BLOCK_COUNT):
        name, draw, shoot = _block(seed, start // BLOCK_COUNT)
        for number in range(start, start + BLOCK_COUNT):
            shot = draw()
            result.ways[shot.way] += 1
            result.targets[name] += 1
            if wrong := shoot(shot):
                shrunk = _shrink(seed, number, shot, wrong)
                result.finding = Finding(number, name, shot.way, wrong, shot.channel, shot.payload.hex(), shrunk.hex())
                return result
    return result


def _block(seed: int, block: int) -> tuple[str, Callable[[], Shot], Callable[[Shot], str]]:
    """The target of a block, how its shots are drawn, and how it takes them."""
    names = sorted(TARGETS)
    name = names[block % len(names)]
    target = TARGETS[name](Random(f"{seed}/{block}"))
    return name, target.draw, target.shoot


def replay(seed: int, number: int, payload: bytes | None = None) -> tuple[Shot, str]:
    """Shoot the shots of its block up to this one, it with another payload where one is given; what was wrong with the
    last.
    """
    _, draw, shoot = _block(seed, number // BLOCK_COUNT)
    for _ in range(number % BLOCK_COUNT):
        shoot(draw())
    shot = draw()
    return shot, shoot(shot if payload is None else Shot(shot.way, shot.channel, payload, shot.expected))


def _shrink(seed: int, number: int, shot: Shot, wrong: str) -> bytes:
    """Leave out parts of the payload as long as the same is wrong with it."""
    payload, length, tries = shot.payload, max(1, len(shot.payload) // 2), 0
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
