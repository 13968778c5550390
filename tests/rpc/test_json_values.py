"""An entry's value is what Python's own decoder returns, except for numbers that it cannot represent."""

import json
from decimal import Decimal
from random import Random

import pytest

from redpaxos.rpc.json_values import from_json

LIMITS = [
    sign * (base + step) for sign in (1, -1) for base in (2**63, 2**64, 3 * 10**19, 10**40) for step in (-1, 0, 1)
]
FLOATS = ["-0.0", "1E2", "1e-400", "-1e-99999999999", "0e999", "5e-324", "2.47e-324", "9007199254740993.0", "Infinity"]
OTHERS = ["-0", r'"\ud800"', r'"\udc00\ud800x"', r'"\ud83d\ude00\u0000é"', '"\ud800"', ' {"b":1,"a":2,"b":[]}\n']


@pytest.mark.parametrize("text", [*map(str, LIMITS), *FLOATS, *OTHERS], ids=ascii)
def test_an_unusual_value_is_decoded_as_python_does(text):
    assert repr(from_json(text.encode(errors="surrogatepass"))) == repr(json.loads(text))


def test_integers_around_64_bits_and_long_numbers_are_exact():
    texts = [str(number) for number in range(-(10**20), 10**20, 10**16 + 1)]
    for count in range(1, 1000):
        texts += [
            "7" * count,
            f"{'7' * count}e-{count}",
            f"0.{'0' * count}7e{count}",
            f"9007199254740993.{'0' * count}1",
        ]
    assert [text for text in texts if repr(from_json(text.encode())) != repr(json.loads(text))] == []


def test_floats_are_rounded_as_python_does():
    random = Random(0)
    for _ in range(20_000):
        text = f"{random.randrange(-9, 10)}.{random.getrandbits(random.randrange(70))}e{random.randrange(-340, 308)}"
        assert repr(from_json(text.encode())) == repr(float(text))


@pytest.mark.parametrize("text", ["1e309", "-1.8e308", "1e4294967297", "9" * 4001], ids=len)
def test_a_huge_number_is_a_decimal(text):
    assert repr(from_json(f"[{text}]".encode())) == repr([Decimal(text)])
