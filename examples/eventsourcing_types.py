"""The conversions of eventsourcing_module.py: events to JSON and back, and the cluster's errors to the library's."""

from base64 import b64decode, b64encode
from contextlib import contextmanager
from uuid import UUID

from eventsourcing.persistence import DataError, OperationalError

import redpaxos


def to_value(event):
    originator = {"id": str(event.originator_id), "is_uuid": isinstance(event.originator_id, UUID)}
    state = b64encode(event.state).decode()
    return {**originator, "number": event.originator_version, "topic": event.topic, "state": state}


def to_fields(value):
    originator_id = UUID(value["id"]) if value["is_uuid"] else value["id"]
    return originator_id, value["number"], value["topic"], b64decode(value["state"])


@contextmanager
def library_errors():
    try:
        yield
    except redpaxos.RejectedError as error:
        raise DataError(str(error)) from error
    except redpaxos.NotDoneError as error:
        raise OperationalError(str(error)) from error
