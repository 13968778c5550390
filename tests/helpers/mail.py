"""An application that sends one email for each order, by appending a line to the file $OUTBOX."""

import os
import threading
import time

import pykka

from redpaxos.actors import Learner


class Mailer(pykka.ThreadingActor):
    def on_start(self):
        if os.environ.get("MAIL_HANGS"):
            os.write(1, b"hanging\n")
            threading.Event().wait()

    def on_receive(self, order):
        if "seconds" in order.value:
            os.write(1, f"slow call {order.value['to']}\n".encode())
            time.sleep(order.value["seconds"])
        with open(os.environ["OUTBOX"], "a") as outbox:
            outbox.write(f"{order.stream} {order.version} {order.value['to']}\n")


class Orders(Learner):
    def on_start(self):
        attempts, ttl = int(os.environ.get("MAIL_ATTEMPTS", "10")), float(os.environ.get("MAIL_TTL", "60"))
        self.consume("mail", Mailer.start(), prefix="order/", attempts=attempts, ttl=ttl)
