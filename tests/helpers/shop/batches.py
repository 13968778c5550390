"""The tasks that are due in the ledger test of beat."""


def batch_of(host):
    """Return the names of the tasks that become due when this host gets the lock."""
    return [f"{host}/{number}" for number in range(12)]
