"""In a browser, the status page shows what happens to the work of a real node, and every name as it is."""

import re
from contextlib import ExitStack, contextmanager
from threading import Event, Thread

import pytest

from redpaxos import GiveUp, Retry
from redpaxos.consumers import clock, tenure
from redpaxos.task_queue import TaskQueue
from tests.helpers.browser import WIDTHS, tabs_of
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.monitored_nodes import address_of

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes, pytest.mark.needs("chromium")]

ADDRESS = "ann@example.org"
LONG_NAME = "W" * 64
FAMILY = "👩\u200d👩\u200d👧"
PERSIAN_WORD = "\u0645\u06cc\u200c\u062e\u0648\u0627\u0647\u0645"
PLAIN_NAMES = [FAMILY, PERSIAN_WORD, "two  spaces", "<b>bold</b>", "x" * 200, "a\\x200db"]
DISGUISED_NAMES = {
    "ad\u200dmin": "ad\\x200dmin",
    "gpj.\u202eexe": "gpj.\\x202eexe",
    "no\u00a0break": "no\\xa0break",
    "filler\u3164": "filler\\x3164",
    "two\nlines": "two\\x0alines",
    "trailing ": "trailing\\x20",
}


def card(name):
    return f'#consumers [data-name="{name}"]'


def give_up(entry):
    raise GiveUp(f"no such address: {ADDRESS}")


def bill(entry):
    pauses = {"orders/later": 3600, "orders/next-week": 7 * 86400}
    raise Retry(after=pauses[entry.stream]) if entry.stream in pauses else GiveUp(ADDRESS)


@contextmanager
def working(consumer, handler, **options):
    worker = Thread(target=consumer.run, args=[handler], kwargs=options)
    worker.start()
    try:
        yield
    finally:
        consumer.stop()
        worker.join()


def leave_stuck_work(client):
    client.stream("old").append(0)
    client.consumer("reports").run(lambda entry: None, prefix="old", follow=False)
    client.stream("old").append(1, 2, 3)
    client.trim(client.end_revision(), force=True)
    for name, options in {"audit": {"serial": True}, "archive": {}}.items():
        client.consumer(name).run(print, prefix=f"{name}/", follow=False, **options)
    client.stream("audit/1").append(ADDRESS)
    client.stream("mails").append(*[ADDRESS] * 200)
    client.consumer("all-mails").run(give_up, prefix="mails", unordered=True, follow=False)
    client.append_to_streams({"orders/bad": [1, 2, 3], "orders/later": [1, 2], "orders/next-week": [1]})
    client.consumer("billing").run(bill, prefix="orders/", follow=False)
    client.stream("y" * 64).append(1)
    client.consumer(LONG_NAME).run(give_up, prefix="y" * 64, follow=False)
    client.stream(FAMILY).append(1)
    client.consumer("families").run(give_up, prefix=FAMILY, follow=False)
    for _ in range(7):
        TaskQueue(client, "celery.0.thumbnails").send(b"{}")
    for number in range(3):
        client.propose(ADDRESS, id=f"reminder/{number}", delay=3600)


@pytest.fixture(scope="module")
def served(redis_server, tmp_path_factory):
    """Yield a node with a consumer in each state, and a client."""
    with ExitStack() as stack:
        patch = stack.enter_context(pytest.MonkeyPatch.context())
        cluster = stack.enter_context(Cluster(redis_server, tmp_path_factory.mktemp("nodes"), ["n1"], "work"))
        cluster.start(options=("--http", "127.0.0.1:0"))
        client = stack.enter_context(cluster.client())
        cluster.settle(client)
        leave_stuck_work(client)
        patch.setattr(clock, "SLOW_CALL_SECONDS", 0.5)
        patch.setattr(tenure, "_KEY_COUNT", 3)
        client.append_to_streams({f"imports/{number}": [1] for number in range(3)} | {"exports/1": [1]})
        released = Event()
        stack.enter_context(working(client.consumer("importer"), give_up, prefix="imports/"))
        stack.enter_context(working(client.consumer("exporter"), lambda entry: released.wait(), prefix="exports/"))
        stack.callback(released.set)
        for name in ("kitchen", "idler"):
            stack.enter_context(working(client.consumer(name), lambda entry: None, prefix=f"{name}/"))
        for name in (*PLAIN_NAMES, *DISGUISED_NAMES):
            stack.enter_context(client.lock(name))
        yield cluster, client


@pytest.fixture(scope="module")
def tabs(browser, served):
    with tabs_of(browser, address_of(served[0], "n1")) as tabs:
        yield tabs


@pytest.fixture(params=range(len(WIDTHS)), ids=WIDTHS)
def tab(request, tabs):
    return tabs[request.param]


def test_a_waiting_stream_has_its_next_attempt(tab):
    tab.await_text(card("billing"), "orders/later")
    row = tab.text(f"{card('billing')} li:has-text('orders/later')")
    assert re.fullmatch(r"waiting\norders/later\nattempt 2 is due in 5\d min\nrevision \d+ · 1 behind it", row)
    assert tab.figures(card("billing")).items() >= {"waiting": "2", "parked": "1", "behind them": "2"}.items()


@pytest.mark.parametrize(
    ("name", "mark", "warning"),
    [
        ("reports", "overtaken", "consumer reports is overtaken"),
        ("importer", "blocked", "a worker of consumer importer has stopped handling new entries"),
        ("exporter", "slow call", "consumer exporter has a call that has run for over a minute"),
    ],
)
def test_an_overtaken_consumer_a_blocked_one_and_a_hung_call_are_warnings(tab, name, mark, warning):
    tab.await_text(f"{card(name)} .marks", mark)
    tab.await_text("#warnings", warning)
    assert (tab.tone("#verdict"), tab.text("#headline")) == ("warn", "Healthy, with warnings")


def test_a_hung_call_has_its_stream_and_its_worker(tab, served):
    tab.await_text(f"{card('exporter')} li", "exports/1")
    (worker,) = served[1].consumer("exporter").status().workers
    assert re.search(rf"has run for \d+ \w+ on {re.escape(worker)}", tab.text(f"{card('exporter')} li"))


def test_a_pause_of_over_a_day_is_a_warning(tab):
    tab.await_text("#warnings", "of stream 'orders/next-week' until")


def test_delayed_values_are_counted(tab):
    assert tab.text("#delayed b") == "3"
    assert "delayed: 3 waiting" in tab.text("#details")


def test_no_value_and_no_message_of_an_error_is_on_the_page(tab):
    tab.await_text(card("all-mails"), "GiveUp")
    assert ADDRESS not in tab.page.content()


def test_the_work_comes_before_the_cluster_and_its_problems_come_first(tab):
    tab.await_text(f"{card('exporter')} .marks", "slow call")
    tab.await_text(f"{card('importer')} .marks", "blocked")
    tops = [tab.page.locator(part).bounding_box()["y"] for part in ("#totals", "#work", "#figures", "#nodes")]
    assert tops == sorted(tops)
    assert tab.texts("#consumers h3")[:3] == ["exporter", "importer", "reports"]


def test_each_consumer_has_its_kind_its_workers_and_what_waits(tab):
    kinds = {"billing": "ordered", "all-mails": "unordered", "audit": "serial", "celery.0.thumbnails": "task queue"}
    assert {name: tab.text(f"{card(name)} .kind") for name in kinds} == kinds
    assert tab.figures(card("celery.0.thumbnails")).items() >= {"workers": "0", "queued": "7"}.items()
    eventually(lambda: tab.figures(card("kitchen")).items() >= {"workers": "1", "lag": "0"}.items())


def test_only_a_backlog_of_its_own_marks_a_consumer_without_a_worker(tab):
    for name in ("audit", "celery.0.thumbnails", "billing"):
        tab.await_text(f"{card(name)} .marks", "backlog, no worker")
    assert tab.figures(card("archive"))["lag"] != "0"
    assert tab.text(f"{card('archive')} .marks") == ""


def test_the_rate_of_a_consumer_is_plotted_and_ignores_the_entries_of_others(tabs, served):
    def is_busy(tab):
        served[1].stream("kitchen/1").append(1, 2, 3)
        line = tab.page.locator(f"{card('kitchen')} .rate path").last
        heights = set(re.findall(r",([\d.]+)", line.get_attribute("d")))
        return len(heights) > 1 and line.is_visible() and tab.text(f"{card('kitchen')} .rate b") not in ("0/s", "–")

    for tab in tabs:
        eventually(lambda tab=tab: is_busy(tab))
        assert tab.text(f"{card('idler')} .rate b") == "0/s"


def test_200_failed_jobs_do_not_hide_the_parked_stream_of_another_consumer(tab):
    tab.await_text(f"{card('all-mails')} .unlisted", "195 more parked")
    assert len(tab.texts(f"{card('all-mails')} li")) == 5
    tab.await_text(f"{card('billing')} li", "orders/bad")


def test_the_filter_finds_the_consumer_of_a_stream(tab):
    tab.await_text(card("billing"), "orders/bad")
    tab.page.fill("#work input", "orders/bad")
    names = tab.texts("#consumers h3")
    tab.page.fill("#work input", "")
    assert names == ["billing"]


def test_a_long_name_wraps_and_nothing_is_out_of_sight(tab):
    tab.await_text(f"{card(LONG_NAME)} li", "y" * 64)
    heights = [tab.page.locator(f"{card(name)} h3").bounding_box()["height"] for name in (LONG_NAME, "billing")]
    assert heights[0] > 1.5 * heights[1]
    assert len(tab.texts("#log td")) == 8
    assert tab.clipped() == []


def test_names_are_shown_as_they_are_unless_they_are_disguised(tab):
    assert sorted(tab.texts('#locks [data-column="lock"]')) == sorted([*PLAIN_NAMES, *DISGUISED_NAMES.values()])
    assert len(tab.texts("#locks mark")) == len(DISGUISED_NAMES)
    tab.await_text(f"{card('families')} li b", FAMILY)
