"""Utilities for every layer: durations, threads, function signatures and text."""
