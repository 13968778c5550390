"""An application's actors, for `redpaxos actor run`. Most of them have a bug."""

# ruff: noqa: T201 - the tests read what the actors print.

import os
import signal
import sys
import threading
import time

import pykka

from redpaxos.actors import Acceptor, Learner, Proposer, memory_network


def hang():
    print("hanging")
    threading.Event().wait()


class Kitchen(pykka.ThreadingActor):
    def on_receive(self, decision):
        print("cooking", decision.value)

    def on_stop(self):
        print("the kitchen closes")


class HungKitchen(Kitchen):
    def on_start(self):
        hang()


class LoudKitchen(pykka.ThreadingActor):
    def on_start(self):
        print("printing", file=sys.stderr)
        for number in range(30_000):
            print(number)


class Orders(Learner):
    def __init__(self, network, name, acceptors):
        super().__init__(network, name, acceptors)
        self.subscribe(Kitchen.start())

    def on_stop(self):
        print("the orders end")


class Polite(Proposer):
    def on_stop(self):
        print("the last entry is from", self.append("goodbye", timeout=60).ballot[1])


class Shop(Acceptor):
    """Has a second actor, whose thread keeps the process alive until the actor is stopped."""

    def __init__(self, network, name, acceptors):
        super().__init__(network, name, acceptors)
        Kitchen.start()


class HungActor(Shop):
    def on_start(self):
        hang()


class HungHelper(Shop):
    def on_start(self):
        HungKitchen.start()


class HungThread(Shop):
    def on_start(self):
        threading.Thread(target=hang, daemon=False).start()


class HungConstructor(Acceptor):
    def __init__(self, *args):
        super().__init__(*args)
        hang()


class Loud(Acceptor):
    def on_start(self):
        LoudKitchen.start()


class IgnoresSignals(Acceptor):
    def __init__(self, *args):
        super().__init__(*args)
        signal.signal(signal.SIGTERM, signal.SIG_IGN)


class Fails(Shop):
    def on_start(self):
        self.actor_ref.tell("soup")

    def on_receive(self, message):
        raise KeyError(message)

    def on_failure(self, *error):
        print("the failure is noted")


class Exits(Fails):
    def on_receive(self, message):
        sys.exit(0)


class RaisesFirst(Acceptor):
    def __init__(self, *args):
        raise KeyError("DATABASE_URL")


class RaisesLast(Shop):
    def __init__(self, *args):
        super().__init__(*args)
        raise KeyError("DATABASE_URL")


class RaisesSubscribed(Orders):
    def __init__(self, *args):
        super().__init__(*args)
        raise KeyError("DATABASE_URL")


class Forks(Acceptor):
    def on_start(self):
        child = os.fork()
        if not child:
            time.sleep(60)
            os._exit(0)
        os.kill(child, signal.SIGTERM)
        print(f"the child ends with {os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])}")


class NeedsMore(Acceptor):
    def __init__(self, network, name, acceptors, database):
        super().__init__(network, name, acceptors)


class OtherNetwork(Acceptor):
    def __init__(self, network, name, acceptors):
        super().__init__(memory_network(), name, acceptors)
