"""The Celery application of the project."""

import json
import os

import redis
from celery import Celery, signals

from redpaxos.celery import OnceTask

app = Celery("shop")
app.config_from_object("django.conf:settings", namespace="CELERY")
broker = redis.Redis.from_url(os.environ["SHOP_BROKER"], socket_timeout=None)


def report(list_name, value):
    broker.rpush(list_name, json.dumps(value))


def work(key):
    """Report that the work has started, and finish when the test allows it."""
    report(f"started/{key}", os.getpid())
    broker.blpop(f"finish/{key}/{os.getpid()}")
    return os.getpid()


@app.task(name="repeat", base=OnceTask, once_ttl=3)
def repeat(key):
    return work(key)


@app.task(name="raise", base=OnceTask, once_ttl=3, once_key="{key}", once_if_died="raise")
def do_not_repeat(key):
    return work(key)


@signals.task_postrun.connect
def report_outcome(task, args, retval, state, **_):
    if isinstance(task, OnceTask) and state in ("SUCCESS", "FAILURE"):
        report(f"ended/{args[0]}", retval if state == "SUCCESS" else type(retval).__name__)
