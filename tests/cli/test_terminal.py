"""What `status --watch` draws of the consumers."""

from rich.console import Console, Group

from redpaxos import GiveUp
from redpaxos.admin.overview import Observer, without_server
from redpaxos.cli.terminal import _drawn


def text_of(overview):
    console = Console(width=160)
    with console.capture() as captured:
        console.print(Group(*_drawn(overview, is_small=False)))
    return captured.get()


def give_up(entry):
    raise GiveUp("declined")


def test_the_streams_of_some_consumers_do_not_hide_those_of_another(redpaxos_cluster):
    client = redpaxos_cluster
    client.stream("mails").append(*range(10))
    client.stream("orders/7").append(1)
    for number in range(5):
        client.consumer(f"a{number}").run(give_up, prefix="mails", from_revision="start", unordered=True, follow=False)
    client.consumer("billing").run(give_up, prefix="orders/", follow=False)
    lines = [line.split() for line in text_of(Observer("test", shows_values=True).overview(client)).splitlines()]
    assert ["billing", "parked", "orders/7", "11", "GiveUp:", "declined", "0"] in lines


def test_a_lost_connection_is_drawn_in_place_of_the_verdict():
    assert text_of(without_server("test", "no connection")).startswith("test: no connection\n")
