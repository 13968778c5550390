"""Damage the files of a store, or leave them as a killed process does."""

import os
import shutil


def killed(path, name="killed"):
    """Return the path of a copy of a running store."""
    return shutil.copytree(path.parent, path.parent.with_name(name)) / path.name


def flip(file, offset):
    with file.open("r+b") as opened:
        (byte,) = os.pread(opened.fileno(), 1, offset)
        os.pwrite(opened.fileno(), bytes([byte ^ 1]), offset)
