"""A handler of `consumer run --handler` computes as its module has set up."""

import pytest

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.slow]

BILLING = """
import asyncio, contextvars, decimal, itertools
import flask, pykka
from tests.cli.own_handlers import note

decimal.getcontext().rounding = decimal.ROUND_HALF_UP
decimal.getcontext().traps[decimal.DivisionByZero] = False
decimal.DefaultContext.prec = 9
tenant = contextvars.ContextVar("tenant")
tenant.set("deli")
flask.Flask("shop").app_context().push()

def report(*_):
    price = decimal.Decimal("2.665").quantize(decimal.Decimal("0.01"))
    flask.g.count = flask.g.get("count", 0) + 1
    note(f"{price} {price / 0} {decimal.getcontext().prec} {tenant.get()} {flask.g.count}")

def charge(entry):
    report()
    if entry.value == "bad":
        raise ValueError

async def charge_in_task(entry):
    await asyncio.to_thread(charge, entry)

async def report_in_task(entry, error):
    report()

class Actor(pykka.ThreadingActor):
    def on_receive(self, entry):
        charge(entry)

class Instance:
    async def on_start(self):
        assert tenant.get() == "deli"
        self.opened = contextvars.ContextVar("opened")
        self.opened.set(True)

    async def on_receive(self, entry):
        assert self.opened.get()
        charge(entry)
"""

STOCK = """
import asyncio, socket, threading
from tests.cli.own_handlers import note

asyncio.set_event_loop(loop := asyncio.new_event_loop())
near, far = socket.socketpair()
reader, writer = loop.run_until_complete(asyncio.open_connection(sock=near))
together = threading.Barrier(50)

async def read(entry):
    asyncio.get_running_loop().call_soon(far.send, b"tea")
    note((await reader.readexactly(3)).decode())

def read_blocking(entry):
    loop.run_until_complete(read(entry))

async def bury(entry, error):
    note("buried")

async def meet(entry):
    await asyncio.to_thread(together.wait, 60)

class Reader:
    async def on_receive(self, entry):
        await read(entry)
"""


@pytest.mark.parametrize(
    ("handler", "dead_letter", "concurrency"),
    [
        ("charge", "report", "1"),
        ("Actor", "report_in_task", "2"),
        ("charge_in_task", "report", "2"),
        ("Instance", "report_in_task", "1"),
    ],
)
def test_a_call_has_its_modules_settings_and_its_own_flask_context(shop, tmp_path, handler, dead_letter, concurrency):
    (tmp_path / "billing.py").write_text(BILLING)
    shop.order("tea", "soup", "bad")
    options = "--dead-letter", f"billing:{dead_letter}", "--concurrency", concurrency, "--attempts", "1", "--no-follow"
    worker = shop.run(f"billing:{handler}", *options)
    assert (worker.await_end(), worker.lines()[1:]) == (0, ["2.67 Infinity 9 deli 1"] * 4)


@pytest.mark.parametrize("handler", ["read", "Reader", "read_blocking"])
def test_a_connection_from_the_import_works(shop, tmp_path, handler):
    (tmp_path / "stock.py").write_text(STOCK)
    shop.order("tea", "tea")
    worker = shop.run(f"stock:{handler}", "--attempts", "1", "--dead-letter", "stock:bury", "--no-follow")
    assert (worker.await_end(), worker.lines()[1:]) == (0, ["tea", "tea"])


def test_every_concurrent_call_can_use_a_thread(shop, tmp_path):
    (tmp_path / "stock.py").write_text(STOCK)
    shop.client.append_to_streams({f"{shop.name}/{number}": ["tea"] for number in range(50)})
    assert shop.run("stock:meet", "--concurrency", "50", "--attempts", "1", "--no-follow").await_end() == 0
