"""The replicated class whose state and commands are in the stores of release 4."""

from datetime import datetime
from zoneinfo import ZoneInfo

from redpaxos.machine import read

OPTIONS = ("--machines", "hotel=tests.compatibility.release_4.hotel:Hotel")


class Hotel:
    guests: dict[int, str] = {}  # noqa: RUF012 - each replica gets a copy.

    def check_in(self, room: int, guest: str) -> None:
        if room in self.guests:
            raise ValueError(f"room {room} is taken")
        self.guests[room] = guest

    @read
    def guest_list(self) -> dict[int, str]:
        return self.guests

    def wake_call(self, at: datetime) -> tuple[str, datetime]:
        return str(at.tzinfo), at.astimezone(ZoneInfo("Asia/Tokyo"))


class ClosedHotel(Hotel):
    """A later version, which would reject every call that the hotel has received."""

    __redpaxos_time_zones__ = True

    def check_in(self, room: int, guest: str) -> None:
        raise ValueError("the hotel is closed")
