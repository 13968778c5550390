"""An order service: requests append events to the log, and a consumer projects them into SQLite."""

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Annotated, Any

import erasure
from events import ERASED, PREFIX, Event
from fastapi import FastAPI, Header, HTTPException, Request
from fastapi.responses import JSONResponse
from projection import Projection

import redpaxos.asyncio


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[dict[str, Any]]:
    async with redpaxos.asyncio.connect() as cluster:
        await cluster.end_revision()  # Fails without a cluster, and learns its ID.
        projection = Projection(os.environ.get("ORDERS_DB", "orders.sqlite3"), cluster.cluster_id)
        consumer = cluster.consumer(os.environ.get("ORDERS_CONSUMER", "orders"))

        async def apply(entries: list[redpaxos.Decision]) -> None:
            await asyncio.to_thread(projection.apply, entries)  # SQLite would block the event loop.

        worker = asyncio.create_task(consumer.run(apply, prefix=PREFIX, batch=500))
        try:
            yield {"cluster": cluster, "projection": projection, "worker": worker}
        finally:
            consumer.stop()
            await worker


app = FastAPI(title="Orders", lifespan=lifespan)
app.include_router(erasure.router)


@app.post("/orders/{order}/events")
async def append_event(
    request: Request, order: str, event: Event, idempotency_key: Annotated[str, Header(min_length=1)]
) -> dict[str, int]:
    """Append an event if the order's status allows it. A retry with the same key appends nothing."""
    cluster: redpaxos.asyncio.Client = request.state.cluster
    stream = cluster.stream(PREFIX + order)
    event_id = f"{stream.name}/{idempotency_key}"
    history = [entry async for entry in stream.read()]
    if any(entry.is_erased or entry.value == ERASED for entry in history):
        raise HTTPException(410, "the order is erased")
    status = history[-1].value["type"] if history else "new"
    is_retry = any(entry.id == event_id for entry in history)
    if not is_retry and status not in event.may_follow:
        raise HTTPException(409, f"a {status} order cannot be {event.type}")
    # The condition fails if another request has appended since the read.
    (entry,) = await stream.append(event.model_dump(mode="json"), if_version=len(history), id=event_id)
    return {"version": entry.version}


@app.get("/orders")
def list_orders(request: Request) -> list[dict[str, Any]]:
    """List the orders. An event appears here shortly after it was appended."""
    if request.state.worker.done():
        raise HTTPException(503, "the consumer has stopped, and has logged the cause")
    projection: Projection = request.state.projection
    return projection.orders()


@app.exception_handler(redpaxos.RedpaxosError)
async def explain(request: Request, error: redpaxos.RedpaxosError) -> JSONResponse:
    if isinstance(error, redpaxos.ConflictError):
        return JSONResponse({"detail": "another request has just changed the order"}, 409)
    if isinstance(error, redpaxos.RejectedError):
        return JSONResponse({"detail": str(error)}, 422)
    return JSONResponse({"detail": "the outcome is unknown: retry with the same Idempotency-Key"}, 503)
