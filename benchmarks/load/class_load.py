"""A replicated class with many rows, and a program that calls it: `python -m class_load URL CLUSTER ROW_COUNT`.

The nodes and the proxies of an older checkout run this file too, so it imports only documented names. The program fills
the table and prints an empty line. For each line `KIND CALLER_COUNT SECONDS` it then prints the seconds that each call
took.
"""

import json
import random
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

import redpaxos
from redpaxos.machine import read

_FILL_ROW_COUNT = 10_000
_TIMEOUT_SECONDS = 60.0


@dataclass
class Row:
    """One account."""

    owner: str
    cents: int
    is_open: bool


@dataclass
class Table:
    """Accounts by number."""

    rows: dict[int, Row] = field(default_factory=dict)

    def fill(self, first: int, end: int) -> None:
        """Add the rows in `range(first, end)`."""
        for number in range(first, end):
            self.rows[number] = Row(f"owner {number}", 0, is_open=True)

    def change(self, number: int) -> int:
        """Change one row."""
        self.rows[number].cents += 1
        return self.rows[number].cents

    @read
    def look_up(self, number: int) -> int:
        """Read one row."""
        return self.rows[number].cents


def time_calls(call: Callable[[int], int], row_count: int, seconds: float) -> list[float]:
    """Call sequentially for random rows, at least once. Return the duration of each call in seconds."""
    durations: list[float] = []
    end = time.perf_counter() + seconds
    while time.perf_counter() < end or not durations:
        number = random.randrange(row_count)
        begin = time.perf_counter()
        call(number)
        durations.append(time.perf_counter() - begin)
    return durations


def main(url: str, cluster: str, row_count: int) -> None:
    """Fill the table, and run the load requested by each input line."""
    with redpaxos.connect(url, cluster=cluster) as client:
        table = client.machine("table").proxy(Table, timeout=_TIMEOUT_SECONDS)
        for first in range(0, row_count, _FILL_ROW_COUNT):
            table.fill(first, min(first + _FILL_ROW_COUNT, row_count))
        # The node that serves reads builds its object on the first read.
        table.look_up(0)
        print(flush=True)
        for line in sys.stdin:
            kind, callers, seconds = line.split()
            call = table.change if kind == "change" else table.look_up
            with ThreadPoolExecutor(int(callers)) as pool:
                running = [pool.submit(time_calls, call, row_count, float(seconds)) for _ in range(int(callers))]
            print(json.dumps([duration for caller in running for duration in caller.result()]), flush=True)


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], int(sys.argv[3]))
