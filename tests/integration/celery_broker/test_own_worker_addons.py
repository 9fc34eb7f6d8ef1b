"""Monitors, pools and add-ons of `celery worker`, as they are published."""

from __future__ import annotations

import re
import secrets
from contextlib import suppress

import httpx
import pytest
from brokerkit import WAIT_S, Project
from kit import eventually
from ownworkerkit import CELERY, Program, own_worker
from servers import shared
from servers.process import free_port

from callboard.config.stores import migrate_store
from callboard.core.celery_broker.broadcasts import subscribed_ms, topic_of
from callboard.core.kv.kinds import CELERY_BROADCAST
from callboard.core.kv.store import scan

pytestmark = pytest.mark.slow
_BATCHES = """
from celery_batches import Batches

@app.task(name="count", base=Batches, flush_every=30, flush_interval=900)
def count(requests):
    record(sorted(request.args[0] for request in requests))

@signals.task_received.connect
def on_received(request, **_):
    record(f"received {request.name}")
"""


@pytest.fixture
def shop(tmp_path):
    with Project(tmp_path, lock="broker-addons") as project:
        yield project


def wait_page(port, path, pattern):
    def matches():
        with suppress(httpx.TransportError):
            return re.search(pattern, httpx.get(f"http://127.0.0.1:{port}{path}", trust_env=False).text)

    eventually(matches, WAIT_S, f"{path} has {pattern}")


def wait_subscribed(shop):
    eventually(lambda: subscribed_ms(shop.queue.store, topic_of("celeryev")), WAIT_S, "the monitor reads events")


def stored_broadcasts(shop):
    return [entry.data for page in scan(shop.queue.store, CELERY_BROADCAST, 500) for entry in page]


def test_flower_turns_events_on_and_shows_and_terminates_tasks(shop):
    shop.env |= {"FLOWER_UNAUTHENTICATED_API": "true", "CALLBOARD_PAYLOAD_KEY": secrets.token_hex(32)}
    port = free_port()
    with own_worker(shop) as worker, Program(shop, *CELERY, "flower", "--address=127.0.0.1", f"--port={port}"):
        worker.wait_text("Events of group {task} enabled by remote")
        wait_subscribed(shop)
        done, running = shop("[note.delay('confidential'), early.delay('running')]")
        wait_page(port, f"/api/task/info/{done}", '"SUCCESS".*confidential')
        wait_page(port, "/api/workers?refresh=1", '"w1@shop".*"max-concurrency": 2')
        wait_page(port, "/metrics", r'flower_worker_online{worker="w1@shop"} 1')
        stored = stored_broadcasts(shop)
        assert stored
        assert b"confidential" not in b"".join(stored)
        shop.wait_line("running")
        httpx.post(f"http://127.0.0.1:{port}/api/task/revoke/{running}?terminate=true", trust_env=False, timeout=WAIT_S)
        wait_page(port, f"/api/task/info/{running}", '"REVOKED"')


def test_a_prometheus_exporter_counts_tasks_and_without_it_no_event_is_stored(shop):
    shop.env["CALLBOARD_STORE"] = shop.enter_context(shared.database("postgresql", migrate_store))
    with own_worker(shop, "-E"):
        shop("outcome(now.delay())")
    assert not stored_broadcasts(shop)
    port = free_port()
    with Program(shop, *CELERY, "prometheus", "--host", "127.0.0.1", "--port", str(port)):
        wait_subscribed(shop)
        with own_worker(shop, "-E"):
            shop("[outcome(one) for one in [now.delay() for _ in range(50)]]")
        wait_page(port, "/metrics", r'celery_tasks_total{.*"succeeded".*} 50\.0')


def test_flower_shows_a_node_and_its_tasks(shop):
    shop.configure(worker_send_task_events=True, task_send_sent_event=True)
    shop.env["FLOWER_UNAUTHENTICATED_API"] = "true"
    port = free_port()
    with Program(shop, *CELERY, "flower", "--address=127.0.0.1", f"--port={port}"):
        wait_subscribed(shop)
        done, failed = shop("[add.delay(1, 2), read.delay('nothing')]")
        wait_page(port, f"/api/task/info/{done}", '"PENDING"')
        with shop.worker("--node-id", "n1"):
            wait_page(port, f"/api/task/info/{done}", r'"SUCCESS", "received": \d')
            wait_page(port, f"/api/task/info/{failed}", '"FAILURE".*FileNotFoundError')
            wait_page(port, "/metrics", 'flower_worker_online{worker="celery@n1"} 1')
        wait_page(port, "/metrics", 'flower_worker_online{worker="celery@n1"} 0')


@pytest.mark.parametrize("store", ["postgresql", "redis"])
@pytest.mark.parametrize("pool", ["gevent", "eventlet"])
def test_a_pool_of_greenlets_runs_many_tasks_at_once(shop, pool, store):
    database = shared.redis_database() if store == "redis" else shared.database(store, migrate_store)
    shop.env["CALLBOARD_STORE"] = shop.enter_context(database)
    with own_worker(shop, "-P", pool, "-c", "50", "-E") as worker:
        assert shop("outcome(flaky.delay(1))") == 1
        if pool == "gevent":
            assert "NOT patched" not in worker.log, "the store's driver is imported after the patch"
            assert shop.wait_state(shop("limited.delay('hard')"), "failed").error_kind == "TimeLimitExceeded"
        ids = shop("[early.delay('green') for _ in range(50)]")
        shop.wait_line("green", 50)
        assert len(shop(f"app.control.inspect(timeout={WAIT_S}).active()")["w1@shop"]) == 50
        shop(f"app.control.revoke({ids[0]!r}, terminate=True)")
        shop.wait_state(ids[0], "cancelled")
        worker.terminate()
        worker.wait_text("Warm shutdown")
        shop.release("green")
        assert worker.wait(WAIT_S) == 0
    assert {shop.queue.job(one).state for one in ids[1:]} == {"completed"}


def test_batches_fill_beyond_the_slots_and_survive_a_kill(shop):
    shop.append(_BATCHES)
    shop.configure(worker_prefetch_multiplier=0)
    with own_worker(shop) as worker:
        ids = shop("[count.delay(n) for n in range(29)]")
        shop.wait_line("received count", 29)
        assert shop("outcome(add.delay(1, 2))") == 3
        worker.kill_all()
    with own_worker(shop):
        ids.append(shop("count.delay(29)"))
        shop.wait_line(str([*range(30)]))
        for task_id in ids:
            shop.wait_state(task_id, "completed")


def test_the_fixture_celery_worker(shop):
    (shop.folder / "test_fixture.py").write_text(f"""
import pytest

@pytest.mark.parametrize("factor", [2, 3])
def test_a_new_task(celery_app, celery_worker, factor):
    @celery_app.task(name=f"times{{factor}}")
    def task(x):
        return x * factor

    celery_worker.reload()
    assert task.delay(4).get({WAIT_S}) == 4 * factor
""")
    shop.env["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    done = shop.python("-m", "pytest", "-p", "celery.contrib.pytest", "test_fixture.py")
    assert "2 passed" in done.stdout
    assert {"times2", "times3"} <= {job.name for job in shop.queue.jobs(state="completed")}
    assert not shop.queue.store.sessions()


def test_embedded_beat_autoscale_and_shutdown(shop):
    shop.configure(beat_schedule={"tick": {"task": "early", "schedule": 0.3, "args": ["tick"]}})
    with own_worker(shop, "-B", "--autoscale", "3,1") as worker:
        shop.wait_line("tick", 3)
        shop.release("tick")
        shop("app.control.shutdown()")
        assert worker.wait(WAIT_S) == 0


def test_autoscale_grows_the_pool_for_tasks_with_a_countdown(shop):
    shop.env["AUTOSCALE_KEEPALIVE"] = "3600"  # Celery's own timer
    shop.append(
        "import datetime\n"
        "@signals.task_received.connect\n"
        "def due_soon(request, **_):  # so that it waits for Celery's timer, however late it arrives\n"
        "    request._eta = app.now() + datetime.timedelta(seconds=0.5)"
    )
    with own_worker(shop, "--autoscale", "3,1"):
        shop("[early.apply_async(['long'], countdown=0.1) for _ in range(3)]")
        shop.wait_line("long", 3)
        shop.release("long")


def test_a_killed_worker_loses_no_task_that_waited_for_its_pool_to_grow(shop):
    shop.append(
        "from celery.worker.autoscale import Autoscaler\n"
        "from celery.worker.control import control_command\n"
        "class Frugal(Autoscaler):\n"
        "    def scale_up(self, n): pass\n"
        "@control_command()\n"
        "def mark(state): record('marked')"
    )
    shop.configure(worker_autoscaler="broker_app:Frugal")
    with own_worker(shop, "--autoscale", "3,1") as worker:
        ids = shop("[early.delay('long') for _ in range(3)]")
        worker.wait_text("] received", 3)
        shop.wait_line("long")
        shop("app.control.broadcast('mark')")  # its loop has then finished with the last task
        shop.wait_line("marked")
        worker.kill()
        worker.wait()
    shop.release("long")
    with own_worker(shop, "-P", "solo", name="w2@shop"):
        assert [shop.outcome(one) for one in ids[1:]] == ["long"] * 2
    assert shop.ledger.count("long") == 3


def test_each_live_worker_gets_a_task_of_a_broadcast_queue(shop):
    shop.append("from kombu.common import Broadcast\napp.conf.task_queues = [Broadcast('all')]")
    with own_worker(shop, "-P", "solo"):
        with own_worker(shop, "-P", "solo", name="w2@shop"):
            shop("note.apply_async(['both'], queue='all')")
            shop.wait_line("both", 2)
        shop("outcome(note.apply_async(['one'], queue='all'))")
    assert [job.state for job in shop.queue.jobs()] == ["completed"] * 3
