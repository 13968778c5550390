"""A durable pull consumer of NATS JetStream."""

import asyncio
import json
import os
from contextlib import suppress

import nats

from benchmarks.jobs.workers import URL_VARIABLE, cook


async def main() -> None:
    """Handle orders, and acknowledge each without waiting."""
    connection = await nats.connect(os.environ[URL_VARIABLE])
    orders = await connection.jetstream().pull_subscribe_bind("kitchen", "LOG")
    while True:
        with suppress(TimeoutError):
            for message in await orders.fetch(100, timeout=1):
                cook(json.loads(message.data))
                await message.ack()


if __name__ == "__main__":
    asyncio.run(main())
