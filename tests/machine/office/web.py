"""A FastAPI application with a node inside: `python -m tests.machine.office.web NODE VERSION DATA_DIRECTORY`.

Each answer has the `outcome` of the call, and its `result` or the text of its error.
"""

import socket
import sys
from contextlib import asynccontextmanager
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path

import uvicorn
from fastapi import FastAPI
from fastapi.responses import JSONResponse

import redpaxos.asyncio
from tests.helpers.shop.ledger import record

NODE, VERSION, DATA_DIRECTORY = sys.argv[1:]


def deployed_class():
    """Return the class of this host's version. As in a real deployment, its module has one name in all versions."""
    spec = spec_from_file_location("office", Path(__file__).with_name(f"v{VERSION}.py"))
    sys.modules["office"] = module_from_spec(spec)
    spec.loader.exec_module(sys.modules["office"])
    return sys.modules["office"].Office


Office = deployed_class()
listener = socket.create_server(("127.0.0.1", 0))


@asynccontextmanager
async def lifespan(app):
    serving = redpaxos.asyncio.serve(
        NODE, members=["n1", "n2", "n3"], data_dir=DATA_DIRECTORY, machines={"office": Office}
    )
    async with serving as node, node.connect() as cluster:
        app.state.cluster = cluster
        app.state.office = cluster.machine("office").proxy(Office)
        record("ready", node=NODE, version=int(VERSION), port=listener.getsockname()[1])
        yield


app = FastAPI(lifespan=lifespan)


def answering_with(outcome):
    """Return a handler that reports a redpaxos error as this outcome."""
    return lambda request, error: JSONResponse({"outcome": outcome, "result": str(error)})


app.add_exception_handler(redpaxos.RejectedError, answering_with("rejected"))
app.add_exception_handler(redpaxos.NotDoneError, answering_with("not done"))
app.add_exception_handler(redpaxos.OutcomeUnknownError, answering_with("unknown"))
app.add_exception_handler(redpaxos.RedpaxosError, answering_with("failed"))


@app.post("/visit")
async def visit():
    """Count a visit in a key, under a lock."""
    cluster = app.state.cluster
    async with cluster.lock("visits", ttl=1) as lock:
        visits = await cluster.kv.get("visits")
        number = int(visits.value) + 1
        swap = await cluster.kv.cas("visits", str(number), revision=visits.revision)
        return {"outcome": "done" if swap.succeeded else "not done", "result": [number, lock.token]}


@app.post("/{method}")
async def call(method: str, arguments: dict[str, str]):
    """Call a method of the replicated class."""
    return {"outcome": "done", "result": await getattr(app.state.office, method)(**arguments)}


if __name__ == "__main__":
    uvicorn.Server(uvicorn.Config(app, log_level="warning", ws="none")).run([listener])
