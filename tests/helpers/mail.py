"""An application that sends one email for each order, by appending a line to the file $OUTBOX."""

import os

import pykka

from redpaxos.actors import Learner


class Mailer(pykka.ThreadingActor):
    def on_receive(self, order):
        with open(os.environ["OUTBOX"], "a") as outbox:
            outbox.write(f"{order.stream} {order.version} {order.value['to']}\n")


class Orders(Learner):
    def on_start(self):
        attempts, ttl = int(os.environ.get("MAIL_ATTEMPTS", "10")), float(os.environ.get("MAIL_TTL", "60"))
        self.consume("mail", Mailer.start(), prefix="order/", attempts=attempts, ttl=ttl)
