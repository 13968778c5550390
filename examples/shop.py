"""A handler that cooks each published order, and a dead-letter function that cancels a bad one.

Start the cluster of docs/tutorial.md, whose steps explain this file. Then run these commands in this folder:

    redpaxos propose '{"item": "tea"}' --stream customer/ann
    redpaxos propose '{"dish": "pie"}' --stream customer/bob
    redpaxos consumer run kitchen --handler shop:Kitchen --attempts 3 --dead-letter shop:cancel --no-follow

Without --no-follow, the worker waits for further orders.
"""

import pykka


def cook(item):
    print("cooking", item)


class Kitchen(pykka.ThreadingActor):
    def on_receive(self, entry):
        cook(entry.value["item"])


def cancel(entry, error):
    if not isinstance(error, KeyError):
        raise error  # An outage must not cancel good orders.
    print("cancelling an order of", entry.stream)
