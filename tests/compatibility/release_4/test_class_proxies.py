"""Proxies of both releases get results and exceptions in each step of an upgrade, whichever node leads."""

from datetime import datetime
from functools import partial
from itertools import count
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest

from redpaxos.admin.health import Health
from redpaxos.paxos.storage.formats import RELEASE
from tests.compatibility.release_4.hotel import OPTIONS, Hotel
from tests.helpers.cluster import MEMBERS, Cluster, eventually
from tests.helpers.load import Load, working
from tests.helpers.releases import OldClientError

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes]

MORNING = datetime(2030, 7, 1, 7, tzinfo=ZoneInfo("Europe/Berlin"))
OLD_PROXY = """
import sys
from datetime import datetime
sys.path.append(root)
from tests.compatibility.release_4.hotel import Hotel
hotel = client.machine("hotel").proxy(Hotel, timeout=20)
"""


class OldHotel:
    """The proxy in a program of release 4."""

    def __init__(self, old):
        self._old = old
        old(OLD_PROXY, root=str(Path(__file__).parents[3]))

    def check_in(self, room, guest):
        try:
            self._old("hotel.check_in(room, guest)", room=room, guest=guest)
        except OldClientError as error:
            if str(error).startswith("ValueError"):
                raise ValueError(str(error)) from None
            raise

    def wake_call(self, at):
        code = "zone, moment = hotel.wake_call(datetime.fromisoformat(at))\nzone, moment.isoformat()"
        zone, moment = self._old(code, at=at.isoformat())
        return zone, datetime.fromisoformat(moment)

    def guest_list(self):
        return self._old("hotel.guest_list()")


def receive_guests(hotel, first_room, guests):
    """Fill every second room. A call that was executed twice would raise, because its room is taken."""
    for room in count(first_room, 2):
        hotel.check_in(room, f"guest {room}")
        guests[room] = f"guest {room}"
        known = dict(guests)
        assert hotel.guest_list().items() >= known.items()
        assert hotel.wake_call(MORNING)[1] == MORNING
        if room % 10 == first_room:
            with pytest.raises(ValueError, match=f"room {room} is taken"):
                hotel.check_in(room, "intruder")
        yield True


def test_proxies_of_both_releases_work_while_nodes_are_upgraded_and_one_is_downgraded(redis_server, tmp_path, releases):
    """Starts five programs of release 4, which takes seconds."""
    guests = {}

    def restart(node, release=None):
        assert cluster.terminate(node) == 0
        cluster.start(node, options=OPTIONS, release=release)
        eventually(lambda: len(client.status(timeout=0.5)) == 6)
        eventually(lambda: client.transfer_lead(node))
        await_more(6)

    with (
        Cluster(redis_server, tmp_path, name="hotel-upgrade") as cluster,
        cluster.client() as client,
        releases[4].client(cluster) as old,
    ):
        cluster.start(options=OPTIONS, release=releases[4])
        eventually(lambda: client.propose("first", id="first"), 60)
        eventually(lambda: Health(client.status()).release == 4)
        hotels = [client.machine("hotel").proxy(Hotel, timeout=20), OldHotel(old)]
        receptions = [partial(receive_guests, hotel, room, guests) for room, hotel in enumerate(hotels)]
        load = Load(client)
        with working(load.add, *receptions) as await_more:
            await_more(6)
            restart("n1")
            restart("n2")
            # The downgraded node was the leader while it ran the new code.
            restart("n1", releases[4])
            restart("n3")
            restart("n1")
            eventually(lambda: {report["cluster_release"] for report in client.status()} == {RELEASE})
            await_more(6)
            leader = cluster.leader(client)
            cluster.kill(leader)
            cluster.start(leader, options=OPTIONS)
            await_more(6)
        load.require_nothing_lost(cluster)
        answers = [hotel.wake_call(MORNING) for hotel in hotels]
        zones = [(zone, str(moment.tzinfo)) for zone, moment in answers]
        assert zones == [("UTC", "UTC"), ("UTC", "UTC")]
        assert [hotel.guest_list() for hotel in hotels] == [guests, guests]

        # No node re-executes an earlier call, not even one from before finalization, so the rules may change now.
        cluster.kill(*MEMBERS)
        cluster.start(options=("--machines", "hotel=tests.compatibility.release_4.hotel:ClosedHotel"))
        assert [hotel.guest_list() for hotel in hotels] == [guests, guests]
        answers = [hotel.wake_call(MORNING) for hotel in hotels]
        zones = [(zone, str(moment.tzinfo)) for zone, moment in answers]
        assert zones == [("Europe/Berlin", "Asia/Tokyo"), ("UTC", "UTC")]
        assert cluster.ended() == {}
