"""The manual's streams and transactional steps, on a real node with each executor."""

from __future__ import annotations

import sqlite3
import subprocess
import sys
from contextlib import closing

import pytest
from clikit import Place
from manualkit import read

import callboard

DJANGO = """
import callboard, django, django.conf
from bookings import travel
from django.db import transaction

django.conf.settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "orders.db"}})
django.setup()
tried = set()

@callboard.step(transaction=transaction.atomic, retry_after=0)
def confirm(db, trip):
    db.cursor().execute("INSERT INTO bookings VALUES (%s)", [trip])
    if trip not in tried:
        tried.add(trip)
        raise ConnectionError

@callboard.job
def plain(trip):
    callboard.current_job().step("confirm", confirm, trip)

@callboard.job
async def awaited(trip):
    await callboard.current_job().astep("confirm", confirm, trip)
"""
BOOK = """
import callboard, trips_app
jobs = trips_app.travel, trips_app.plain, trips_app.awaited
callboard.connect().results([job.push(trip) for trip, job in enumerate(jobs, 1)], 60)
"""


def run(folder, files, app, executor, script):
    for name, text in files.items():
        (folder / name).write_text(text)
    place = Place(folder)
    place.env["CALLBOARD_STORE"] = f"sqlite:///{folder}/orders.db"
    with place.node("--executor", executor, app=app):
        done = subprocess.run(
            [sys.executable, "-c", script],
            cwd=folder,
            env=place.env,
            capture_output=True,
            text=True,
            timeout=90,
            check=False,
        )
    assert done.returncode == 0, done.stderr


@pytest.mark.ci
@pytest.mark.parametrize("executor", ["process", "thread", "asyncio"])
def test_the_page_on_streams(tmp_path, executor):
    page = read("durable/messages.md:streams")
    assert page.script.count("assert ") >= 3
    run(tmp_path, page.files, "articles", executor, page.script)


@pytest.mark.slow
@pytest.mark.parametrize("executor", ["process", "thread", "asyncio"])
def test_transactional_steps_with_sqlalchemy_and_django(tmp_path, executor):
    callboard.connect(f"sqlite:///{tmp_path}/orders.db").close()
    with closing(sqlite3.connect(tmp_path / "orders.db")) as db:
        db.execute("CREATE TABLE bookings (trip)")
        run(
            tmp_path,
            {**read("durable/durable.md", "durable/sagas.md", "reference/durable.md").files, "trips_app.py": DJANGO},
            "trips_app",
            executor,
            BOOK,
        )
        assert db.execute("SELECT * FROM bookings ORDER BY 1").fetchall() == [(1,), (2,), (3,)]
