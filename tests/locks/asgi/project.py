"""A Django project whose views share one lock and one semaphore, each in the way that a program might.

Inside, every view takes some other locks, and then waits until it can read-lock `gate`, which the test holds.
"""

import asyncio
from contextlib import contextmanager

from asgiref.sync import async_to_sync, sync_to_async
from django.conf import settings
from django.core.asgi import get_asgi_application
from django.http import HttpResponse, JsonResponse, StreamingHttpResponse
from django.urls import path

import redpaxos
import redpaxos.asyncio

PERMITS = {"lock": 1, "semaphore": 2}
ROW_COUNT = 9

cluster = redpaxos.connect()
tasks = redpaxos.asyncio.Client(cluster)
SHARED = {"lock": cluster.lock("shared"), "semaphore": cluster.semaphore("shared", 2)}
SHARED_BY_TASKS = {"lock": tasks.lock("shared"), "semaphore": tasks.semaphore("shared", 2)}
gate = cluster.read_write_lock("gate").read
gate_for_tasks = tasks.read_write_lock("gate").read

inside = {kind: set() for kind in PERMITS}
faults = []


@contextmanager
def working(kind, token):
    """Record a fault if a token is missing or given twice, or if there are too many holders."""
    if not token or token in inside[kind] or len(inside[kind]) >= PERMITS[kind]:
        faults.append(f"{kind}: token {token} beside {inside[kind]}")
    inside[kind].add(token)
    try:
        yield
    finally:
        inside[kind].discard(token)


def check(kind, token, token_now, is_owned):
    if token_now != token or not is_owned:
        faults.append(f"{kind}: the holder of token {token} has {token_now}, and owned() is {is_owned}")


def update_row(token, row):
    with cluster.lock(f"row/{token}/{row}", confirm_release=False):
        pass


def pass_gate():
    with gate:
        pass


def in_sync_view(request, kind):
    with SHARED[kind] as held, working(kind, token := held.token):
        pass_gate()
        check(kind, token, held.token, held.owned())
    return HttpResponse("done")


async def in_async_view(request, kind):
    async with SHARED_BY_TASKS[kind] as held:
        with working(kind, token := held.token):
            for row in range(ROW_COUNT):
                await sync_to_async(update_row)(token, row)
            async with gate_for_tasks:
                check(kind, token, held.token, await held.owned())
    return HttpResponse("done")


async def call_by_call(request, kind):
    held = SHARED[kind]
    acquired = []  # A cancelled call may never begin, or may continue in its thread. Only that thread knows which.
    try:
        await sync_to_async(lambda: acquired.append(held.acquire()))()
        with working(kind, token := held.token):
            for row in range(ROW_COUNT):
                await sync_to_async(update_row)(token, row)
            await sync_to_async(pass_gate)()
            check(kind, token, held.token, await sync_to_async(held.owned)())
    finally:
        await asyncio.shield(sync_to_async(lambda: acquired and held.release())())
    return HttpResponse("done")


async def in_one_call(request, kind):
    return await sync_to_async(in_sync_view)(request, kind)


def through_async_to_sync(request, kind):
    return async_to_sync(in_async_view)(request, kind)


async def in_stream(request, kind):
    async def parts():
        async with SHARED_BY_TASKS[kind] as held:
            with working(kind, token := held.token):
                yield "do"
                async with gate_for_tasks:
                    check(kind, token, held.token, await held.owned())
                yield "ne"

    return StreamingHttpResponse(parts())


async def report(request):
    return JsonResponse({"faults": faults, "open": len(open_requests), "disconnected": len(disconnected)})


VIEWS = (in_sync_view, in_async_view, call_by_call, in_one_call, through_async_to_sync, in_stream)
urlpatterns = [path("report", report), *(path(f"{view.__name__}/<kind>", view) for view in VIEWS)]
settings.configure(
    ROOT_URLCONF=__name__,
    ALLOWED_HOSTS=["*"],
    LOGGING={
        "version": 1,
        "disable_existing_loggers": False,
        "handlers": {"errors": {"class": "logging.StreamHandler"}},
        "root": {"handlers": ["errors"], "level": "WARNING"},
    },
)
django = get_asgi_application()
open_requests = []
disconnected = []


async def application(scope, receive, send):
    """Serve a request, and count it for report(), as well as the disconnection that Django receives."""

    async def counting_receive():
        message = await receive()
        if message["type"] == "http.disconnect" and "leaves" in scope["query_string"].decode():
            disconnected.append(scope["path"])
        return message

    open_requests.append(None)
    try:
        await django(scope, counting_receive, send)
    finally:
        open_requests.pop()
