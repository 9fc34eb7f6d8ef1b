"""An app on `callboard.celery` of 1.5.0 or, with a broker in its environment, on Celery itself."""

import os
import time
from datetime import timedelta
from pathlib import Path

import django
from django.apps import apps
from django.conf import settings
from django.db import connection

import callboard

if IS_ON_CELERY := "CELERY_BROKER_URL" in os.environ:
    from celery import Celery, chain, chord, exceptions, group
else:
    from callboard.celery import Celery, chain, chord, exceptions, group

__all__ = ["chain", "chord", "group"]  # for the program that sends
settings.configure(
    INSTALLED_APPS=["django.contrib.contenttypes"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "rows.db"}},
)
django.setup()
Row = apps.get_model("contenttypes.ContentType")
app = Celery("shop")
app.conf.result_expires = timedelta(days=3_600)
app.conf.beat_schedule = {"add every year": {"task": "native_app.add", "schedule": 31_536_000, "args": (0, 0)}}


def make_row():
    with connection.schema_editor() as editor:
        editor.create_model(Row)
    return Row.objects.create(app_label="shop", model="book")


def write(*words):
    with Path("ledger").open("a") as file:
        print(*words, file=file)


class OutOfStock(Exception):
    def __init__(self, item, left=None):
        super().__init__(f"no {item}")
        self.left = left


@app.task
def add(a, b):
    write("add", a, b)
    return a + b


@app.task
def total(numbers):
    return sum(total(one) if isinstance(one, list) else one for one in numbers)


@app.task
def same(value):
    return value


@app.task
def shown(value):
    return repr(value)


@app.task
def length(value):
    return len(value)


@app.task(ignore_result=True)
def repeated(times):
    return "x" * times


@app.task(bind=True)
def model_of(self, row):
    if not self.request.retries:
        raise self.retry(countdown=0)
    return [isinstance(row, Row), row.model]


@app.task
def sell(*_):
    if not Path("stock").exists():
        raise OutOfStock("tea", left=0)
    return 1


@app.task
def errback(request, error, _traceback):
    write("errback", request.id, type(error).__name__)


@app.task
def sent_errback(task_id):
    write("sent_errback", task_id)


@app.task(bind=True)
def retrying(self, number):
    """Its first retry is an hour later, and has another argument."""
    write("retrying", self.request.id, number, self.request.retries)
    if self.request.retries < 2:
        raise self.retry(args=(number + 1,), countdown=0 if self.request.retries else 3_600)
    return number


@app.task(time_limit=0.2)
def overruns():
    time.sleep(10)


@app.task(bind=True)
def stops(self, *_):
    self.update_state(state="PARKED", meta={"at": 3})
    raise exceptions.Ignore


@app.task(bind=True)
def replaced(self, signature, pauses=""):
    write("replaced", self.request.id)
    if pauses:
        callboard.Client().pause(pauses)
    return self.replace(app.signature(signature))


@app.task
def dies(pauses):
    write("dies")
    callboard.Client().pause(pauses)
    os._exit(1)


@app.task(bind=True)
def adds_to_chord(self, signature):
    self.add_to_chord(app.signature(signature))
    return 1


@app.task
def sends():
    return add.delay(40, 2).id


@app.task(rate_limit=None if IS_ON_CELERY else "1/m")
def limited(number):
    return number
