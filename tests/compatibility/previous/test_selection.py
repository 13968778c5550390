"""Which tests count as tests of the public API."""

import pytest

from tests.compatibility.previous.selection import public_tests, read_api

API = read_api('PAGES = (Page("redpaxos", "Client", "connect Client"), Page("redpaxos.locks", "Locks"))')
FILE = """
import redpaxos
from redpaxos.client import Client, to_json
from redpaxos.locks import Lock
from redpaxos.locks.flows import Flow
from redpaxos.paxos.ballot import Ballot as Number

FIRST = Number(1)

def helper():
    return FIRST or helper()

@pytest.fixture(scope="module")
def client():
    return Client(Number(1))._thread

def test_it(client: Flow):
    {}
"""


@pytest.mark.parametrize(
    "code", ["client.propose(1)", "redpaxos.connect()", "redpaxos.RejectedError", "Client()", "Lock().__enter__()"]
)
def test_a_test_with_public_names_is_selected_whatever_its_fixtures_use(code):
    assert public_tests(FILE.format(code), API) == {"test_it"}


@pytest.mark.parametrize(
    "code", ["Number(1)", "Flow()", "to_json(1)", "redpaxos.rpc.thread", "client._a.b", "Lock()._state", "helper()"]
)
def test_a_test_that_reaches_a_private_name_is_not_selected(code):
    assert public_tests(FILE.format(code), API) == set()
