"""The benchmarks' orders must not flatter compression."""

import pytest
from msgspec.json import encode

from benchmarks.documents import compression_ratio, random_orders, varied_orders


@pytest.mark.parametrize("size", [200, 1024, 12_000])
def test_varied_orders_differ_have_their_size_and_compress_about_three_to_one(size):
    texts = list(map(encode, varied_orders(size)))
    assert {len(text) for text in texts} == {size}
    assert len(set(texts)) == len(texts)
    assert 2.5 < compression_ratio(varied_orders(size)) < 3.5


def test_random_orders_lose_little_more_than_the_redundancy_of_base64():
    assert {len(encode(order)) for order in random_orders(1024)} == {1024}
    assert compression_ratio(random_orders(1024)) < 1.4
