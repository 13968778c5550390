"""The route that erases an order, as a customer may demand."""

from events import ERASED, PREFIX
from fastapi import APIRouter, HTTPException, Request

import redpaxos.asyncio

router = APIRouter()


@router.delete("/orders/{order}", status_code=204)
async def erase_order(request: Request, order: str) -> None:
    """Erase an order from the log and from the projection. A retry finishes an interrupted erasure."""
    cluster: redpaxos.asyncio.Client = request.state.cluster
    stream = cluster.stream(PREFIX + order)
    if not await stream.last_version():
        raise HTTPException(404, "there is no such order")
    # Consumers are not notified of an erasure, so a last event tells them.
    (last,) = await stream.append(ERASED, id=f"erase/{order}")
    await stream.erase(before=last.version)
