"""Commands that follow the cluster continue after an outage."""

import os
from contextlib import ExitStack, contextmanager

import pytest

from tests.helpers.command_line import CLUSTER, Output
from tests.helpers.forks import Fork
from tests.helpers.servers import RedisServer

FOLLOWERS = ("log tail", "log slots --follow", "kv watch --from-revision 1", "elect --listen chief")


@contextmanager
def running(command, address):
    reading, writing = os.pipe()
    process = Fork([*command.split(), *address], writing, errors=writing)
    os.close(writing)
    output = Output(os.fdopen(reading, "rb"))
    try:
        yield output
    finally:
        process.kill()
        process.wait()
        output.await_end()


@pytest.mark.slow
@pytest.mark.server
def test_followers_outlast_an_outage_that_is_longer_than_their_timeout(redpaxos, start_node):
    with RedisServer() as server, ExitStack() as stack:
        address = ("--cluster", CLUSTER, "--redis", server.unix_url)
        start_node("n1", "--members", "n1", url=server.unix_url).await_ready()
        assert redpaxos("propose", "first", *address).exit_code == 0
        outputs = [stack.enter_context(running(f"{command} --timeout 5s", address)) for command in FOLLOWERS]

        def all_see(word):
            assert redpaxos("propose", word, *address, "--timeout", "1m").exit_code == 0
            with running(f"elect chief {word} --ttl 3s", address):
                for output in outputs:
                    output.await_text(word)

        all_see("apple")
        server.kill()
        outputs[0].await_text("trying again")
        server.start()
        all_see("banana")
