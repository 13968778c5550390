"""Run an APScheduler that adds its jobs at each start, as applications do, and tell the test of each run."""

import json
import os
from datetime import UTC, datetime

import redis
from apscheduler.events import EVENT_JOB_EXECUTED
from apscheduler.schedulers.blocking import BlockingScheduler

from redpaxos.apscheduler import JobStore

broker = redis.Redis.from_url(os.environ["SHOP_BROKER"])


def tell(event):
    broker.rpush("runs", json.dumps([event.retval, event.job_id, round(event.scheduled_run_time.timestamp() * 1000)]))


defaults = {"misfire_grace_time": None, "coalesce": False, "max_instances": 100}
scheduler = BlockingScheduler(jobstores={"default": JobStore()}, job_defaults=defaults, timezone="Europe/Berlin")
scheduler.add_listener(tell, EVENT_JOB_EXECUTED)
scheduler.add_job("os:getpid", "interval", seconds=0.125, start_date=datetime(2026, 1, 1, tzinfo=UTC), id="often", replace_existing=True)
scheduler.add_job("os:getpid", "cron", second="*", id="cron", replace_existing=True)
broker.rpush("schedulers", os.getpid())
scheduler.start()
