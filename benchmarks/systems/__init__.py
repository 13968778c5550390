"""The systems under test. Each has a small class that starts it, provides its load generators, and stops it."""
