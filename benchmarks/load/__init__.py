"""Load generators: processes that keep a number of commands outstanding, and report their latencies."""
