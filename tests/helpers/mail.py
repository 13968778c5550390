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
        self.consume("mail", Mailer.start(), prefix="order/", attempts=2, ttl=float(os.environ.get("MAIL_TTL", "60")))
