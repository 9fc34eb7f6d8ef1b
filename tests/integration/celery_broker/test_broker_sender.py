"""A program's first send."""

from __future__ import annotations

import pytest
import servers
from brokerkit import WAIT_S, Project

pytestmark = [pytest.mark.slow, pytest.mark.linux]
BURST = ("-m", "callboard", "node", "--celery", "broker_app", "--burst")
INTERRUPTED = """
import celery, signal, sys

class Alarm:
    def find_spec(self, name, *_):
        if name == "sqlite3.dbapi2":
            signal.raise_signal(signal.SIGALRM)

sys.meta_path.insert(0, Alarm())
signal.signal(signal.SIGALRM, signal.default_int_handler)
app = celery.Celery()
for task_id in ("first", "second"):
    try:
        print(app.send_task("add", task_id=task_id))
    except KeyboardInterrupt:
        print("interrupted")
"""


@pytest.mark.parametrize("first_import", ["celery", "kombu.serialization"])
def test_a_finalized_app_has_its_stores_driver(tmp_path, first_import):
    program = f"import sys, {first_import}, broker_app; broker_app.app.finalize(); print('psycopg' in sys.modules)"
    with Project(tmp_path, f"postgresql:///jobs?host={tmp_path}") as shop:
        assert shop.python("-c", program).stdout == "True\n"
        shop.env["CELERY_BROKER_URL"] = "memory://"
        assert shop.python("-c", program).stdout == "False\n"


def test_an_alarm_waits_for_the_end_of_the_drivers_import(tmp_path):
    with Project(tmp_path) as shop:
        assert shop.python("-c", INTERRUPTED).stdout.split() == ["interrupted", "second"]
        assert [job.id for job in shop.queue.jobs()] == ["second"]


def test_a_redis_that_would_lose_tasks_is_refused_unless_its_address_accepts_that(tmp_path):
    program = "import celery; celery.Celery().send_task('add', task_id='sent')"
    with servers.redis(appendonly=False) as server, Project(tmp_path, f"{server.url}?durable=no") as shop:
        shop.env["CALLBOARD_STORE"], accepting = server.url, shop.env["CALLBOARD_STORE"]
        assert "CONFIG SET appendonly yes" in shop.python("-c", program).stderr
        assert not shop.queue.stats().total_jobs
        shop.env["CALLBOARD_STORE"] = accepting
        shop.python("-c", program)
        assert [job.id for job in shop.queue.jobs()] == ["sent"]


@pytest.mark.parametrize("send", ["add.delay(1, 2)", "group(add.s(1, 2), add.s(3, 4)).delay()"])
def test_a_send_to_an_unnamed_store_is_refused_until_a_node_has_run_there(tmp_path, send):
    program = f"from celery import group; from broker_app import add; {send}"
    with Project(tmp_path) as shop:
        del shop.env["CALLBOARD_STORE"]
        assert "UsageError: no store is named, and no node has run" in shop.python("-c", program).stderr
        assert not list(tmp_path.glob("callboard.db*"))
        assert shop.python(*BURST).returncode == 0
        assert shop.python("-c", program).returncode == 0
        assert "add" in shop.ok("jobs")


def test_a_celery_node_takes_the_store_that_its_app_names(tmp_path):
    with Project(tmp_path) as shop:
        del shop.env["CALLBOARD_STORE"]
        shop.append("import callboard; callboard.configure('sqlite:///orders.db')")
        task_id = shop("add.delay(1, 2)")
        assert shop.python(*BURST).returncode == 0
        assert shop(f"app.AsyncResult({task_id!r}).get(timeout=10)") == 3
        assert not list(tmp_path.glob("callboard.db*"))


DURABLE = """
import callboard
from celery import chain, chord, group

@callboard.job(name="fulfil")
def fulfil():
    job = callboard.current_job()
    job.step("charge", int)
    handles = [
        note.delay("delay"),
        note.apply_async(["later"], countdown=0.1),
        app.send_task("note", ["by name"]),
        chain(add.s(1, 1), note.s()).delay(),
        chord([add.s(1, 2), add.s(3, 4)], note.s()).delay(),
        *group(note.s("group"), note.s("group")).delay().results,
    ]
    record(f"ids {[one.id for one in handles]}")
    job.sleep("nap", 1)
    return [one.id for one in handles]
"""


def test_what_a_durable_function_sends_between_steps_is_sent_once(tmp_path):
    with Project(tmp_path) as shop:
        shop.append(DURABLE)
        job_id = shop("fulfil.push()")
        with shop.worker("--app", "broker_app", "--queue", "celery,default"):
            ids = shop.queue.result(job_id, WAIT_S)
            assert [shop.outcome(one) for one in ids] == ["delay", "later", "by name", 2, [3, 7], "group", "group"]
        assert shop.ledger.count(f"ids {ids}") == 2  # the replay has the first run's handles
        assert len([job for job in shop.queue.jobs() if job.id != job_id]) == 10
        assert shop.queue.job(job_id).warnings == ()
