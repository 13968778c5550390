"""A Django project on SQLite, whose processes report to the test through lists in the broker."""

import os

_OPTIONS = {"init_command": "PRAGMA journal_mode=WAL", "transaction_mode": "IMMEDIATE", "timeout": 60}

INSTALLED_APPS = ["django_celery_beat"]
DATABASES = {
    "default": {"ENGINE": "django.db.backends.sqlite3", "NAME": os.environ["SHOP_DATABASE"], "OPTIONS": _OPTIONS}
}
MIGRATION_MODULES = {"django_celery_beat": None}
TIME_ZONE = CELERY_TIMEZONE = "Europe/Berlin"

CELERY_BROKER_URL = os.environ["SHOP_BROKER"]
CELERY_BROKER_TRANSPORT_OPTIONS = {"visibility_timeout": int(os.environ.get("SHOP_VISIBILITY_SECONDS", "3600"))}
CELERY_RESULT_EXPIRES = None
CELERY_WORKER_LOST_WAIT = 0.1
CELERY_WORKER_PREFETCH_MULTIPLIER = 1
CELERY_WORKER_PROC_ALIVE_TIMEOUT = 60.0
