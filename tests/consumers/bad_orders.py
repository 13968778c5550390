"""The handler and the function for dead letters of test_bad_orders.py. Files in the directory SHOP are the database."""

import os
from pathlib import Path


def _insert(table, entry):
    with Path(os.environ["SHOP"], table).open("a") as file:
        file.write(f"{entry.revision}\n")


def cook(entry):
    if Path(os.environ["SHOP"], "outage").exists():
        _insert("refused", entry)
        raise ConnectionError("the database is down")
    if "item" not in entry.value:
        raise ValueError("the order has no item; " * 20)
    _insert("cooked", entry)


def bury(entry, error):
    if isinstance(error, ConnectionError):
        raise error
    _insert("buried", entry)
