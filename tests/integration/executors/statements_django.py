"""Django's jobs that wait for a statement of PostgreSQL's; and one that leaves a transaction open."""

from __future__ import annotations

import os
import time

import django
from django.conf import settings
from sqlalchemy.engine import make_url

_at = make_url(os.environ["DATABASE_OF_JOBS"])
settings.configure(
    USE_TZ=True,
    INSTALLED_APPS=[],
    DATABASES={
        "default": {
            "ENGINE": "django.db.backends.postgresql",
            "NAME": _at.database,
            "USER": _at.username,
            "PASSWORD": _at.password,
            "HOST": _at.host,
            "PORT": _at.port,
            "CONN_MAX_AGE": 60,
        }
    },
)
django.setup()

from asgiref.sync import sync_to_async  # noqa: E402 - needs the settings
from django.db import connection, transaction  # noqa: E402 - as above

import callboard  # noqa: E402 - as above

assert connection.vendor == "postgresql"  # imports the driver: a time limit would leave half of it


def _wait(mark):
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute("UPDATE held SET number = 2")
        cursor.execute("SELECT pg_sleep(300), %s", [mark])


@callboard.job(max_attempts=1)
def in_a_block(mark):
    _wait(mark)


@callboard.job(max_attempts=1)
async def awaited(mark):
    await sync_to_async(_wait)(mark)


@callboard.job(max_attempts=1)
def goes_on(mark):
    while True:
        try:
            _wait(mark)
        except Exception:  # noqa: BLE001 - its time limit, too
            time.sleep(0)


@callboard.job(max_attempts=1)
def leaves_a_block_open():
    transaction.atomic().__enter__()
    with connection.cursor() as cursor:
        cursor.execute("UPDATE held SET number = 3")


@callboard.job(max_attempts=1)
def reads():
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute("SELECT number FROM held")
        return cursor.fetchone()[0]
