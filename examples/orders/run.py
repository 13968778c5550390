"""Serve the application on the cluster that the environment names, or else on a temporary, embedded one."""

import logging
import os
import signal
import sys
from contextlib import ExitStack
from tempfile import TemporaryDirectory

import uvicorn

from redpaxos.testing import LocalCluster

signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))  # uvicorn calls this after it has shut down.

with ExitStack() as stack:
    if not os.environ.keys() & {"REDPAXOS_CLUSTER", "REDPAXOS_CONFIG", "REDPAXOS_REDIS"}:
        logging.getLogger("orders").warning("No cluster is configured, so all orders are lost when this process ends.")
        stack.enter_context(LocalCluster("memory")).make_default()
        os.environ["ORDERS_DB"] = f"{stack.enter_context(TemporaryDirectory())}/orders.sqlite3"
    uvicorn.run("app:app", port=int(os.environ.get("PORT", "8000")))
