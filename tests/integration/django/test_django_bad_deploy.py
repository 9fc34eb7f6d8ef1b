"""docs/production/bad-deploy.md, by hand, on a shop with 100 orders in flight: none is refunded, each ships once."""

from __future__ import annotations

import re
import shlex
import subprocess
import sys
from collections import Counter
from contextlib import ExitStack, contextmanager

import pytest
from djangokit import environment, running
from kit import ROOT, eventually

import callboard

pytestmark = pytest.mark.slow

PAGE = (ROOT / "docs/production/bad-deploy.md").read_text()
ORDERS = 100
WAIT_S = 100.0
SETTINGS = """
SECRET_KEY = "test"
INSTALLED_APPS = ["orders", "callboard.django"]
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db",
                         "OPTIONS": {"transaction_mode": "IMMEDIATE", "timeout": 60}}}
CALLBOARD = {"QUEUES": ["orders:2"], "APP": ["orders.jobs"]}
"""
MODELS = """
from django.db import models

class Order(models.Model):
    state = models.CharField(max_length=10, default="new")
"""
JOBS = """
import callboard
from orders.models import Order

def book(what, order):
    with open("ledger", "a") as ledger:
        print(what, order, file=ledger)

def ship(order):
    Order.objects.filter(pk=order).update(%s="shipped")
    book("ship", order)

@callboard.job(queue="orders")
def refund(order: int):
    book("refund", order)

@callboard.job(queue="orders", strict=True, compensate_on=callboard.PermanentError, retry_after=0.1,
               circuit_breaker=False)
def fulfil(order: int):
    job = callboard.current_job()
    job.compensate("refund", refund.bind(order))
    job.step("charge", book, "charge", order)
    job.receive("approved")
    job.step("ship", ship, order)
"""
BUY = f"""
from orders.jobs import fulfil
from orders.models import Order

for _ in range({ORDERS}):
    order = Order.objects.create().pk
    fulfil.using(id=f"order:{{order}}").push(order)
"""


class Shop:
    def __init__(self, folder):
        self.folder = folder
        self.env = environment(DJANGO_SETTINGS_MODULE="settings", PYTHONDONTWRITEBYTECODE="1")
        (folder / "orders").mkdir()
        files = {"settings.py": SETTINGS, "orders/__init__.py": "", "orders/models.py": MODELS}
        for name, text in {**files, "orders/jobs.py": JOBS % "state"}.items():
            (folder / name).write_text(text)

    def manage(self, *args):
        command = [sys.executable, "-m", "django", *args]
        done = subprocess.run(
            command, cwd=self.folder, env=self.env, text=True, capture_output=True, timeout=WAIT_S, check=False
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout + done.stderr

    def follow(self, section):
        """Run the commands of a section of the guide, and return what they print."""
        commands = re.search(rf"## \d\. {section}\n.*?```text\n(.*?)```", PAGE, re.DOTALL)[1]
        return [self.manage(*shlex.split(line)) for line in commands.splitlines()]

    @contextmanager
    def deployed(self, field):
        (self.folder / "orders/jobs.py").write_text(JOBS % field)
        command = (sys.executable, "-m", "django", "callboard", "node")
        with running(*command, folder=self.folder, env=self.env, log="node.log"):
            yield

    def ledger(self):
        return Counter((self.folder / "ledger").read_text().splitlines())


def booked(*kinds):
    return Counter(f"{kind} {order}" for kind in kinds for order in range(1, ORDERS + 1))


@pytest.mark.timeout(300)
def test_a_typo_in_a_deploy_refunds_no_order_and_each_ships_once(tmp_path):
    shop = Shop(tmp_path)
    shop.manage("migrate", "--run-syncdb")
    shop.manage("shell", "-c", BUY)
    with ExitStack() as ending:
        queue = ending.enter_context(callboard.connect(f"sqlite:///{tmp_path}/shop.db"))
        ids = [f"order:{order}" for order in range(1, ORDERS + 1)]
        early, late = ids[:86], ids[86:]

        def wait_until(state, job_ids):
            eventually(lambda: all(queue.job(one).state == state for one in job_ids), WAIT_S, f"the orders are {state}")

        with shop.deployed("state"):
            wait_until("delayed", ids)
        with shop.deployed("stat"):
            for job_id in early:
                queue.send(job_id, "approved")
            wait_until("failed", early)
            status, failed = shop.follow("Notice")
            assert "86 refused jobs" in status
            assert "FieldDoesNotExist" in failed
            shop.follow("Pause")
            for job_id in late:
                queue.send(job_id, "approved")
        assert shop.ledger() == booked("charge")
        with shop.deployed("state"):
            dry_run, retried, _ = shop.follow("Retry")
            assert "86" in dry_run
            assert "86" in retried
            wait_until("completed", ids)
        assert shop.ledger() == booked("charge", "ship")
