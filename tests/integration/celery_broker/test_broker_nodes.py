"""Nodes with `--celery`: their start, their settings, each store, and their death."""

from __future__ import annotations

import json
import signal

import httpx
import pytest
from brokerkit import WAIT_S, Project, Raised
from kit import eventually
from servers import shared

from callboard.config.stores import migrate_store

pytestmark = pytest.mark.slow
ONE_SLOT = ("--queue", "celery:1")


@pytest.fixture
def shop(tmp_path):
    with Project(tmp_path) as project:
        yield project


@pytest.mark.parametrize("store", ["sqlite", "postgresql", "mariadb", "redis"])
def test_after_a_kill_only_acks_late_tasks_start_again_and_nothing_is_lost(shop, store):
    if store != "sqlite":
        database = shared.redis_database() if store == "redis" else shared.database(store, migrate_store)
        shop.env["CALLBOARD_STORE"] = shop.enter_context(database)
    with shop.worker("--queue", "celery:3", "--session-ttl", "5") as node:
        once, body, _ = shop(
            "[early.delay('early'), chord([late.si('late'), add.si(1, 1)], note.s())(), sends.delay('sends')]"
        )
        for line in ("early", "late", "sends"):
            shop.wait_line(line)
        waiting = shop("[note.apply_async([n], countdown=n % 2) for n in range(20)]")
        node.signal(signal.SIGKILL)
    with shop.worker("--queue", "celery:3"):
        assert shop.outcome(once) == "WorkerLostError"
        assert shop.wait_state(once, "failed").error_kind == "NodeLost"
        for name in ("late", "sends"):
            shop.wait_line(name, 2)
            shop.release(name)
        assert shop.outcome(body) == ["late", 2]
        assert list(map(shop.outcome, [*waiting, "sent-by-a-task"])) == [*range(20), "sent"]
        assert {shop.ledger.count(str(line)) for line in ("early", "sent", ["late", 2], *range(20))} == {1}
        assert len(shop.queue.jobs(tag="sent-by-a-task")) == 1
        shop.release("early")
        shop.ok("failed", "retry", once)
        shop.wait_state(once, "completed")
        assert shop.outcome(once) == "early"
        assert shop("len(outcome(large.delay(6 << 20)))") == 6 << 20


def test_one_setting_reruns_all_also_for_tasks_sent_before(shop):
    task_id = shop("early.delay('early')")
    with shop.worker("--celery-rerun", "all", "--session-ttl", "5") as node:
        shop.wait_line("early")
        shop.wait_state(task_id, "completed")  # it was sent again with the node's options
        node.signal(signal.SIGKILL)
    with shop.worker("--celery-rerun", "all"):
        shop.wait_line("early", 2)
        shop.release("early")
        assert shop.outcome(task_id) == "early"


@pytest.mark.parametrize("method", ["add_part", "read_parts", "delete_chord"])
def test_a_chords_body_runs_once_if_its_last_task_dies_while_finishing_it(shop, method):
    shop.append(f"""
from callboard.core.celery_broker import results
def die_once(*args, call=results.{method}):
    if not Path("died").exists():
        Path("died").touch()
        os.kill(os.getpid(), 9)
    return call(*args)
results.{method} = die_once""")
    with shop.worker(*ONE_SLOT):
        body = shop("chord([add.si(1, 1), add.si(2, 2)], note.s())()")
        assert shop.outcome(body) == [2, 4]
        eventually(lambda: shop.queue.jobs(state="failed"), WAIT_S, "the loss is reported")
        assert len(shop.queue.jobs(name="note")) == 1


@pytest.mark.parametrize(("order", "expected"), [("low-first", "059"), ("high-first", "950")])
def test_the_nodes_setting_orders_priorities(shop, order, expected):
    with shop.worker(*ONE_SLOT, "--celery-priority", order) as node:
        assert node.wait_event("node.celery")["priority"].startswith(order)
        shop.ok("pause", "celery")
        ids = shop("[note.apply_async([n], priority=n) for n in (5, 0, 9)]")
        shop.ok("resume", "celery")
        assert list(map(shop.outcome, ids)) == [5, 0, 9]
    assert "".join(shop.ledger[1:]) == expected


def test_limits_hold_on_all_nodes_together_though_the_sender_knows_no_task(shop):
    sent = shop.python(
        "-c",
        "import celery; send = celery.Celery().send_task; "
        "print(send('limited', ['hard']), *(send('slowly') for _ in range(8)))",
    )
    limited, *ids = sent.stdout.split()
    shop.ok("pause", "celery")
    with shop.worker(), shop.worker():
        resumed_s = shop("time.time()")
        shop.ok("resume", "celery")
        assert max(map(shop.outcome, ids)) - resumed_s >= 3
        assert shop.outcome(limited) == "TimeLimitExceeded"
        begun_s = shop("[app.control.rate_limit('now', '2/s'), time.time()][1]")
        assert max(map(shop.outcome, shop("[now.delay() for _ in range(4)]"))) - begun_s >= 1


def test_a_backlog_can_be_read_and_purged_without_a_node(shop):
    ids = shop("[now.delay() for _ in range(3)]")
    client = "app.broker_connection().channel().client"
    assert shop(f"[{client}.llen('celery'), {client}.llen('celery:3'), {client}.lindex('x', -1)]") == [3, 0, None]
    assert shop(f"[json.loads(one)['headers']['id'] for one in {client}.lrange('celery', 0, -1)]") == ids[::-1]
    assert shop(f"json.loads({client}.lindex('celery', -1))['headers']['id']") == ids[0]
    assert shop("[app.control.purge(), app.control.purge(), app.control.inspect().active()]") == [3, 0, None]
    with pytest.raises(Raised, match="CALLBOARD_STORE"):
        shop("app.connection('callboard://db/jobs').connect()")


def test_the_apps_own_backend_on_threads(shop):
    (shop.folder / "results").mkdir()
    shop.env["CELERY_RESULT_BACKEND"] = f"file://{shop.folder}/results"
    shop.configure(worker_pool="threads")
    with shop.worker() as node:
        assert node.wait_event("node.starting")["executor"] == "thread"
        running = shop("early.delay('early')")
        shop.wait_line("early")
        shop.wait_state(shop("now.apply_async(expires=-1)"), "cancelled")
        assert shop("outcome(chord([add.si(1, 1), add.si(2, 2)], note.s())())") == [2, 4]
        shop.release("early")
        assert shop.outcome(running) == "early"
        assert shop("outcome(late.apply_async(['hard'], time_limit=1))") == "TimeLimitExceeded"
        caught = shop("partial.delay()")
        assert shop.outcome(caught) == "so far"
        shop.wait_state(caught, "completed")


def test_worker_ready_is_sent_once_where_processes_are_spawned(shop):
    with shop.worker("--start-method", "spawn"):
        assert shop("outcome(add.delay(1, 2))") == 3
    assert len(shop.ledger) == 1


def test_a_payload_key_encrypts_messages_results_and_chords(shop):
    shop.env["CALLBOARD_PAYLOAD_KEY"] = "k" * 20 + "0123456789abcdefghijklmn"
    with shop.worker():
        assert shop("outcome(chord([add.si('can', 'ary'), add.si('canary', '')], add.s([]))())") == ["canary"] * 2
        assert not any(b"canary" in file.read_bytes() for file in shop.folder.glob("callboard.db*"))


def test_the_dashboard_masks_arguments_and_finds_retries(shop):
    shop.env["CALLBOARD_WEB_ADDRESS"] = "127.0.0.1:0"
    with (
        shop.worker("--web") as node,
        httpx.Client(
            base_url=node.wait_event("node.web")["url"], trust_env=False, follow_redirects=True, timeout=WAIT_S
        ) as http,
    ):
        for options in ("", "serializer='pickle'"):
            task_id = shop(f"sign_in.apply_async(['lovelace', 'canary'], dict(token='canary'), {options})")
            shop.outcome(task_id)
            page = http.get("job", params={"id": task_id}).text
            assert "lovelace" in page
            assert "canary" not in page
        task_id = shop("flaky.delay(2)")
        assert shop.outcome(task_id) == 2
        page = http.get("jobs", params={"q": f"tag:{task_id}"}).text
        assert "3 jobs match" in page


def test_what_would_lose_work_is_refused_by_name(shop):
    shop.configure(task_protocol=1, worker_direct=True)
    shop.append("from kombu.common import Broadcast; app.conf.task_queues = [Broadcast('all')]")
    shop.env |= {"CELERY_BROKER_URL": "memory://", "CELERY_RESULT_BACKEND": "rpc://"}
    done = shop.python("-m", "callboard", "node", "--celery", "broker_app:app")
    assert done.returncode == 2
    for name in ("CELERY_BROKER_URL=callboard://", "rpc://", "task_protocol", "worker_direct", "Broadcast queue"):
        assert name in done.stderr
    assert "Traceback" not in done.stderr


def test_what_has_no_effect_is_named_at_the_start(shop):
    shop.configure(worker_lost_wait=1)
    shop.append(
        "from celery import bootsteps\nclass Probe(bootsteps.StartStopStep): pass\n"
        "app.steps['worker'].add(Probe); signals.task_unknown.connect(on_ready)"
    )
    with shop.worker() as node:
        assert shop("outcome(add.delay(1, 2))") == 3
    warnings = json.dumps([one for one in node.events if one["event"] == "node.celery_unsupported"])
    assert all(name in warnings for name in ("Probe", "task_unknown", "worker_lost_wait"))


def test_a_program_without_kombu_loads_nothing(shop):
    loaded = shop.python("-c", "import sys, callboard; callboard.connect(); print(*sys.modules)").stdout
    assert "callboard.queue" in loaded
    assert "celery" not in loaded
    assert "kombu" not in loaded


DAILY = """
from datetime import UTC, datetime
app.conf.beat_schedule = {
    "often": {"task": "note", "args": ["often"], "schedule": 1},
    "daily": {"task": "note", "args": ["daily"], "schedule": 86400, "last_run_at": datetime(2020, 1, 1, tzinfo=UTC)}}
"""


def test_beat_runs_on_one_node_and_moves_without_repeating_a_tick(shop):
    shop.append(DAILY)
    with shop.worker("--beat", "--lease-ttl", "8", "--role", "leader") as first:
        first.wait_event("node.beat_started")
        with shop.worker("--beat") as second:
            shop.wait_line("daily")
            shop.wait_line("often", 2)
            assert "node.beat_started" not in [one["event"] for one in second.events]
            first.signal(signal.SIGKILL)
            second.wait_event("node.beat_started")
            shop.wait_line("often", len(shop.queue.jobs()) + 1)
        second.wait_event("node.beat_stopped")
    assert shop.ledger.count("daily") == 1
    assert not list(shop.folder.glob("celerybeat*"))


def test_a_scheduler_that_dies_before_it_saves_a_tick_does_not_send_it_again(shop):
    shop.append(
        DAILY
        + """
from celery import beat
class Saving(beat.Scheduler):
    def sync(self):
        if self.schedule["daily"].total_run_count and not Path("died").exists():
            Path("died").touch()
            os.kill(os.getpid(), 9)"""
    )
    with shop.worker("--beat", "--beat-scheduler", "broker_app:Saving") as node:
        node.wait_event("node.beat_failed", WAIT_S)
        shop.wait_line("often", 2)
    assert shop.ledger.count("daily") == 1


def test_an_unknown_scheduler_stops_the_start(shop):
    done = shop.python("-m", "callboard", "node", "--celery", "broker_app", "--beat", "--beat-scheduler", "no.such:One")
    assert done.returncode == 2
    assert "no.such:One" in done.stderr


def test_a_node_whose_tasks_keep_retrying_is_ejected(shop):
    shop.append("""
@app.task(autoretry_for=(OSError,), default_retry_delay=1)
def convert():
    import os
    if os.environ["IMAGE"] == "old":
        raise FileNotFoundError("ffmpeg")
""")
    shop.env["IMAGE"] = "old"
    with shop.worker("--node-id", "old") as leader:
        leader.wait_event("dispatcher.term_begun", WAIT_S)
        shop.env["IMAGE"] = "new"
        with shop.worker("--node-id", "new"):
            task_ids = []

            def ejected():
                task_ids.append(shop("convert.delay()"))
                return [(one.node, one.error) for one in shop.client.status().outliers if one.ejected]

            assert eventually(ejected, WAIT_S, "it is ejected") == [("old", "FileNotFoundError")]
            assert set(map(shop.outcome, task_ids)) == {None}


def test_a_revocation_that_another_end_overtakes_reports_nothing(shop):
    """No node runs. The task's job ends between the revocation's read and its cancel."""
    shop.append("""
def revoke_too_late(task_id):
    import callboard
    from callboard.celery_broker.control import Commands

    with callboard.connect() as queue:
        write = queue.store.apply_changes

        def overtaken(changes, *args, **options):
            if changes[0].moves:
                queue.store.cancel(task_id)
            return write(changes, *args, **options)

        queue.store.apply_changes = overtaken
        Commands(queue).revoke(task_id)
""")
    task_id = shop("add.delay(1, 1)")
    shop(f"revoke_too_late({task_id!r})")
    assert [(job.id, job.state) for job in shop.queue.jobs()] == [(task_id, "cancelled")]
