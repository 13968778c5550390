"""Carry a cluster's messages over ZeroMQ. It needs `pip install pyzmq`.

    python zeromq_transport.py tcp://127.0.0.1:5555 tcp://127.0.0.1:5556      # the broker

    transport = lambda: ZeroMQTransport("tcp://127.0.0.1:5555", "tcp://127.0.0.1:5556")
    redpaxos.serve("n1", transport=transport, cluster="demo", members=["n1", "n2", "n3"])
    redpaxos.connect(transport=transport, cluster="demo")

Every endpoint receives every payload, and redpaxos drops those of other channels. This is simple, but only suits a
small number of clients.
"""

import sys
import threading

import zmq


class ZeroMQTransport:
    def __init__(self, inlet, outlet):
        self._context = zmq.Context()
        self._context.linger = 0
        self._context.sndhwm = 100_000
        self._context.rcvhwm = 100_000
        self._out = self._context.socket(zmq.PUSH)
        self._in = self._context.socket(zmq.SUB)
        self._out.connect(inlet)
        self._in.connect(outlet)
        self._in.subscribe(b"")
        self._subscribers = []
        self._is_closed = False
        # ZeroMQ connects in the background, so wait for an echo. Without a broker, continue after five seconds.
        for _ in range(500):
            self.publish("", b"")
            if self._in.poll(10):
                break
        self._thread = threading.Thread(target=self._receive, daemon=True)
        self._thread.start()

    def subscribe(self, channel, deliver):
        self._subscribers.append(deliver)

    def publish(self, channel, payload):
        self._out.send_multipart([channel.encode(), payload], zmq.NOBLOCK)

    def close(self):
        self._is_closed = True
        if threading.current_thread() is not self._thread:
            self._thread.join()

    def _receive(self):
        while not self._is_closed:
            if not self._in.poll(20):
                continue
            frames = self._in.recv_multipart()
            if frames[0]:  # The first frame is the channel, and an echo has none.
                for deliver in self._subscribers:
                    deliver(*frames)
        self._context.destroy()


def run_broker(inlet, outlet):
    """Forward every message from the inlet to the outlet. Use `*` as the port to pick a free one."""
    context = zmq.Context()
    context.sndhwm = 100_000
    source = context.socket(zmq.PULL)
    sink = context.socket(zmq.PUB)
    source.bind(inlet)
    sink.bind(outlet)
    print(source.last_endpoint.decode(), sink.last_endpoint.decode(), flush=True)
    zmq.proxy(source, sink)


if __name__ == "__main__":
    run_broker(*sys.argv[1:])
