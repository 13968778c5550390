"""Use a job, fork as gunicorn does, and let each worker call the same function and the same coroutine function."""

import asyncio
import json
import multiprocessing
import os

import redis

from redpaxos.once import once


@once(key="function/{number}")
def function(number):
    return os.getpid()


@once(key="coroutine")
async def coroutine():
    return os.getpid()


def work():
    results = [function(0), function(1), asyncio.run(coroutine())]
    redis.Redis.from_url(os.environ["SHOP_BROKER"]).rpush("results", json.dumps(results))


function(0)
for _ in range(4):
    multiprocessing.get_context("fork").Process(target=work).start()
