"""The recorder of eventsourcing_module.py for an application: its events in order, and its tracked positions.

A notification's id is its revision in the log, so the ids may have gaps.
"""

import math
from functools import partial
from itertools import islice, takewhile

from eventsourcing.persistence import Notification, ProcessRecorder, Subscription
from eventsourcing_streams import StreamRecorder
from eventsourcing_types import library_errors, to_fields


def to_notifications(entries, topics):
    kept = (entry for entry in entries if not entry.is_erased)
    wanted = (entry for entry in kept if not topics or entry.value["topic"] in topics)
    return (Notification(*to_fields(entry.value), id=entry.revision) for entry in wanted)


class Recorder(StreamRecorder, ProcessRecorder):
    def __init__(self, cluster, application):
        super().__init__(cluster, application)
        self.positions = f"{application}/tracking/"

    def insert_events(self, stored_events, tracking=None, **_):
        tracked = [tracking] if tracking else []
        positions = {self.positions + each.application_name: [{"number": each.notification_id}] for each in tracked}
        return self.record(stored_events, positions)

    def insert_tracking(self, tracking):
        self.insert_events([], tracking)

    def max_tracking_id(self, application_name):
        last = self.last_entry(self.positions + application_name)
        return last.value["number"] if last else None

    @library_errors()
    def select_notifications(self, start, limit, stop=None, topics=(), *, inclusive_of_start=True):
        first = max(1, (start or 0) + (0 if inclusive_of_start else 1))
        read = partial(self.cluster.log, first, prefix=self.prefix)
        entries = [] if topics else list(read(limit=limit))
        if topics or any(entry.is_erased for entry in entries):
            entries = read()  # Skipped entries must not count, because the library takes a short result for the end.
        entries = takewhile(lambda entry: stop is None or entry.revision <= stop, entries)
        return list(islice(to_notifications(entries, topics), limit))

    @library_errors()
    def max_notification_id(self):
        end = self.cluster.end_revision()
        for power in range(end.bit_length() + 1):  # Search a tail of the log that doubles each time.
            entries = self.cluster.log(max(1, end - 2**power), prefix=self.prefix)
            if last := max((entry.revision for entry in entries if not entry.is_erased), default=0):
                return last
        return None

    def subscribe(self, gt=None, topics=()):
        return LogSubscription(self, gt, topics)


class LogSubscription(Subscription):
    def __init__(self, recorder, gt, topics):
        super().__init__(recorder, gt, topics)
        self.entries = recorder.cluster.log((gt or 0) + 1, prefix=recorder.prefix, follow=True, timeout=math.inf)

    def __next__(self):
        return next(to_notifications(self.entries, self._topics))

    def stop(self):
        super().stop()
        self.entries.stop()
