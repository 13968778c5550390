"""The clock of a simulated node, which may run fast or slow and may jump."""

from redpaxos.simulation.world.world import World

START_UNIX_MILLISECONDS = 1_800_000_000_000


class NodeClock:
    """Measures the seconds since the start of the run, as seen by one node."""

    def __init__(self, world: World, rate: float) -> None:
        self._world = world
        # The virtual time that one second of this clock takes. Above 1 the clock is slow, and below 1 it is fast.
        self._rate = rate
        # The reading when the rate was last set, and the virtual time of that moment.
        self._base_seconds = 0.0
        self._base_time = 0.0
        # How far the wall clock is ahead of this clock's reading.
        self.wall_offset_seconds = 0.0
        self.highest_wall_offset_seconds = 0.0
        self._jumped_back_seconds = 0.0

    @property
    def rate(self) -> float:
        """Return how much virtual time elapses while this clock counts one second."""
        return self._rate

    @rate.setter
    def rate(self, rate: float) -> None:
        self._base_seconds = self._seconds()
        self._base_time = self._world.now
        self._rate = rate

    def jump(self, seconds: float) -> None:
        """Move the clock forward by this much, or back if it is negative. Like a real one, it never reads below 0."""
        seconds = max(seconds, -self._seconds())
        self._base_seconds += seconds
        self._jumped_back_seconds += max(0.0, -seconds)

    def move_wall_clock(self, seconds: float) -> None:
        """Move only the wall clock forward by this much, or back if it is negative."""
        self.wall_offset_seconds += seconds
        self.highest_wall_offset_seconds = max(self.highest_wall_offset_seconds, self.wall_offset_seconds)

    @property
    def counted_seconds(self) -> float:
        """Return the reading that the clock would have if it had never jumped back."""
        return self._seconds() + self._jumped_back_seconds

    def milliseconds(self, later_seconds: float = 0.0) -> int:
        """Return the clock's reading, now or after this much virtual time."""
        return int((self._seconds() + later_seconds / self._rate) * 1000)

    def unix_milliseconds(self) -> int:
        """Return the reading as a wall clock shows it."""
        return START_UNIX_MILLISECONDS + self.milliseconds() + int(self.wall_offset_seconds * 1000)

    def _seconds(self) -> float:
        return self._base_seconds + (self._world.now - self._base_time) / self._rate
