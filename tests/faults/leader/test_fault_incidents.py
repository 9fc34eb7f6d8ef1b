"""Two incidents with default options and no operator: a provider is down for five minutes, and a deploy has a typo."""

from __future__ import annotations

import json
import subprocess
import sys
import time
from collections import Counter
from contextlib import contextmanager

import pytest
from clikit import NodeProcess, Place
from clusterobjects import database_url, redis_url
from kit import eventually

import callboard
from callboard.core.leader.stored_holds import read_held_names

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1_200)]

JOBS = 500
OUTAGE_S = 300.0
APP = """
import json
import os

import callboard

def book(what, number):
    with open("ledger", "a") as ledger:
        print(what, number, file=ledger)

@callboard.job
def send_mail(number: int):
    book("try", number)
    if os.path.exists("provider is down"):
        raise ConnectionError("the provider does not answer")
    book("mail", number)

@callboard.job
def refund(number: int):
    book("refund", number)

def ship(number):
    book("ship", {"order": number}[%r])

@callboard.job
def fulfil(number: int):
    job = callboard.current_job()
    job.compensate("refund", refund.bind(number))
    job.step("charge", book, "charge", number)
    job.step("ship", ship, number)

@callboard.on_alert
def tell(alert):
    with open("alerts", "a") as alerts:
        print(json.dumps([alert.name, alert.resolved, alert.message]), file=alerts)
"""
PUSH = """
import callboard, incidents
with callboard.connect() as queue:
    queue.push_many([incidents.%s.bind(number) for number in range(%d)])
"""


@pytest.fixture(params=["postgresql", "redis"])
def url(request, tmp_path):
    with redis_url(tmp_path) if request.param == "redis" else database_url(request.param) as made:
        yield made


class Shop:
    def __init__(self, folder, url):
        self.folder = folder
        self.env = Place(folder).env | {"CALLBOARD_STORE": url, "PYTHONDONTWRITEBYTECODE": "1"}
        self.client = callboard.Client(url)

    @contextmanager
    def deployed(self, version, key):
        (self.folder / "incidents.py").write_text(APP % key)
        node = NodeProcess(self.folder, ("--app", "incidents", "--app-version", version), self.env, ())
        try:
            node.wait_event("heartbeat.session_opened")
            yield
            node.stop()
        finally:
            node.close()

    def push(self, name):
        subprocess.run([sys.executable, "-c", PUSH % (name, JOBS)], cwd=self.folder, env=self.env, check=True)

    def wait(self, what, is_true, deadline_s):
        eventually(lambda: time.sleep(1.0) or is_true(), deadline_s, what)

    def held(self, name):
        return sum(group.jobs for group in self.client.store.unroutable_jobs().groups if group.name == name)

    def completed(self):
        return sum(row.completed for row in self.client.store.counts())

    def lines(self, name):
        path = self.folder / name
        return path.read_text().splitlines() if path.exists() else []

    def alerts(self, name):
        return [(resolved, text) for of, resolved, text in map(json.loads, self.lines("alerts")) if of == name]


def test_every_job_completes_and_each_incident_has_one_alert(tmp_path, url):
    shop = Shop(tmp_path, url)
    outage = tmp_path / "provider is down"
    with shop.client:
        with shop.deployed("1", "order"):
            outage.touch()
            ends_s = time.monotonic() + OUTAGE_S
            shop.push("send_mail")
            shop.wait("the mails' retries are held", lambda: read_held_names(shop.client.store), 120.0)
        with shop.deployed("2", "ordre"):
            shop.push("fulfil")
            shop.wait("the orders are held", lambda: shop.held("fulfil") > JOBS - 5 and shop.alerts("fulfil"), 200.0)
        with shop.deployed("1", "order"):
            shop.wait("the orders complete", lambda: shop.completed() == JOBS, 200.0)
            time.sleep(max(0.0, ends_s - time.monotonic()))  # the outage's length is what is tested
            assert [one.name for one in read_held_names(shop.client.store)] == ["send_mail"]
            outage.unlink()
            shop.wait("the mails complete", lambda: shop.completed() == 2 * JOBS, 360.0)
            shop.wait(
                "the alerts end", lambda: all(len(shop.alerts(one)) > 1 for one in ("send_mail", "fulfil")), 400.0
            )
        assert read_held_names(shop.client.store) == ()

    ledger = Counter(shop.lines("ledger"))
    tries = [ledger.pop(f"try {number}") for number in range(JOBS)]
    assert ledger == Counter(f"{what} {number}" for what in ("mail", "charge", "ship") for number in range(JOBS))
    assert max(tries) <= 3
    assert sum(tries) <= 2 * JOBS + 20, "only trials ran in vain"
    for name, error in (("send_mail", "ConnectionError"), ("fulfil", "KeyError")):
        assert [resolved for resolved, _ in shop.alerts(name)] == [False, True]
        assert error in shop.alerts(name)[0][1]
