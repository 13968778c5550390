"""Send pipelines to a gateway, and read the replies."""

from tests.gateway.gateways import encoded

OK, NIL, ZERO, ONE = b"+OK\r\n", b"$-1\r\n", b":0\r\n", b":1\r\n"


def send(client, *requests):
    client.socket.sendall(b"".join(encoded(*(each.split() if isinstance(each, str) else each)) for each in requests))


def ask(client, *requests):
    send(client, *requests)
    return [client.read() for _ in requests]


def codes(replies):
    return [reply.split()[0] for reply in replies]
