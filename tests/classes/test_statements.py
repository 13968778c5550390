"""Parsing a module's source survives the concurrency bug in the parser of early Python 3.11."""

import ast
from unittest.mock import patch

import pytest

from redpaxos.classes.statements import Source

MISMATCH = SystemError("AST constructor recursion depth mismatch")


def test_a_parse_that_another_thread_has_disturbed_is_retried():
    with patch("ast.parse", side_effect=[MISMATCH, MISMATCH, ast.parse("class Shop: pass")]):
        source = Source("class Shop: pass")
    assert len(source.classes_named("Shop")) == 1


def test_a_parser_that_always_fails_is_reported():
    with pytest.raises(SystemError), patch("ast.parse", side_effect=MISMATCH):
        Source("")
