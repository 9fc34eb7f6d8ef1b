"""Tasks and remote control on one `celery worker`, with the newest and the oldest Celery."""

from __future__ import annotations

import time

import pytest
from brokerkit import WAIT_S, Project
from kit import eventually
from ownworkerkit import CELERY, own_worker

INSPECT = f"app.control.inspect(timeout={WAIT_S})"
REPLY = f"reply=True, timeout={WAIT_S}"


@pytest.fixture(scope="module", params=["broker", pytest.param("broker-oldest", marks=pytest.mark.slow)])
def shop(request, tmp_path_factory):
    with Project(tmp_path_factory.mktemp("shop"), lock=request.param) as project:
        project.configure(worker_lost_wait=1, worker_direct=True)
        project.append("""
from celery.worker.control import inspect_command

@inspect_command()
def double(state, number):
    return 2 * number
""")
        with own_worker(project):
            yield project


def slots(shop):
    return [pool.report.slots for session in shop.queue.store.sessions() for pool in session.pools]


def test_the_worker_is_a_node_and_a_task_is_its_job(shop):
    task_id = shop("add.apply_async([1, 2], queue='High Priority')")
    assert shop.outcome(task_id) == 3
    assert shop.wait_state(task_id, "completed").result is None, "it was not sent again"
    assert [session.info.node.rpartition("-")[0] for session in shop.queue.store.sessions()] == ["w1@shop"]
    assert slots(shop) == [2]
    assert shop("outcome(add.apply_async([1, 1], queue='w1@shop.dq2'))") == 2


def test_a_retry_from_the_failed_list_completes_a_chord(shop):
    body = shop("chord([read.si('input').set(task_id='reader'), add.si(1, 1)], note.s())()")
    assert shop.outcome(body) == "ChordError"
    job = shop.wait_state("reader", "failed")
    assert job.error_kind == "FileNotFoundError"
    assert "broker_app.py" in job.traceback
    shop.release("input")
    shop.queue.failed.retry("reader")
    shop.wait_line("['input', 2]")


def test_retries_requeues_and_expected_errors_are_no_failures(shop):
    retried, requeued, expected = shop("[flaky.delay(2), rejects.delay(), expected.delay()]")
    assert [shop.outcome(retried), shop.outcome(requeued)] == [2, "redelivered"]
    assert shop.wait_state(retried, "completed").result.startswith("Retry")
    assert shop.wait_state(requeued, "completed").result.startswith("rejected, and sent again")
    assert shop.wait_state(expected, "completed").result == "KeyError: 'k'"


def test_an_error_is_reported_once(shop):
    task_id = shop("own_timeout.delay()")
    shop.wait_state(task_id, "failed")
    assert shop.outcome(task_id) == "Timeout"
    assert [line for line in shop.ledger if task_id in line] == [f"failure {task_id} Timeout"]


def test_only_accepted_content_is_decoded(shop):
    task_id = shop("add.apply_async([1, 2], serializer='pickle')")
    assert shop.outcome(task_id) == shop.wait_state(task_id, "failed").error_kind == "ContentDisallowed"


def test_eta_expiry_and_revocation(shop):
    before_s = time.time()
    assert shop("outcome(now.apply_async(countdown=0.2))") >= before_s + 0.19
    expired, later = shop("[note.apply_async(['never'], expires=-1), note.apply_async(['never'], countdown=900)]")
    assert [one["request"]["id"] for one in shop(f"{INSPECT}.scheduled()")["w1@shop"]] == [later]
    shop(f"[app.control.revoke([{later!r}, 'unsent']), note.apply_async(['never'], task_id='unsent')]")
    for task_id in (expired, later, "unsent"):
        shop.wait_state(task_id, "cancelled")
        shop.wait_line(f"revoked {task_id} False {task_id == expired}")
    assert "never" not in shop.ledger


def test_revoke_keeps_the_state_of_a_task_that_has_started(shop):
    shop("[app.backend.store_result('begun', {}, 'PROGRESS'), app.control.revoke(['begun', 'not begun'])]")
    assert shop("[app.AsyncResult(one).state for one in ('begun', 'not begun')]") == ["PROGRESS", "REVOKED"]


def test_the_worker_answers_commands_itself(shop):
    assert shop(f"app.control.ping(['w1@shop'], timeout={WAIT_S})") == [{"w1@shop": {"ok": "pong"}}]
    assert shop("app.control.ping(['w2@shop'])") == []
    assert len(shop(f"{INSPECT}.stats()")["w1@shop"]["pool"]["processes"]) == 2
    assert shop(f"app.control.broadcast('double', {{'number': 4}}, {REPLY})") == [{"w1@shop": 8}]


@pytest.mark.slow
@pytest.mark.parametrize("way", ["terminate", "cancel"])
def test_a_running_task_is_stopped(shop, way):
    task_id = shop(f"early.delay({way!r})")
    shop.wait_line(way)
    if way == "cancel":
        shop.queue.cancel(task_id)
    else:
        shop(f"app.control.revoke({task_id!r}, terminate=True)")
    shop.wait_state(task_id, "cancelled")
    assert shop.outcome(task_id) == "TaskRevokedError"
    assert shop.ledger.count(f"revoked {task_id} True False") == 1
    assert len(shop.queue.jobs(tag=task_id)) == 1


@pytest.mark.slow
def test_large_messages_reach_the_worker(shop):
    assert shop("[len(outcome(add.delay(os.urandom(n).hex(), ''))) for n in (400_000, 2_000_000)]") == [
        800_000,
        4_000_000,
    ]


@pytest.mark.slow
def test_time_limits_and_a_crash(shop):
    ids = shop("[soft.delay(), deaf.delay(), crash.delay()]")
    assert list(map(shop.outcome, ids)) == ["cleaned up", "TimeLimitExceeded", "WorkerLostError"]
    assert [shop.wait_state(one, "failed").error_kind for one in ids[1:]] == ["TimeLimitExceeded", "WorkerLostError"]


@pytest.mark.slow
def test_commands_of_both_programs(shop):
    assert "pong" in shop.python(*CELERY, "inspect", "ping", "-d", "w1@shop", "-t", str(WAIT_S)).stdout
    shop.ok("pause", "celery")
    task_id = shop.ok("push", "add", "--arg-json", "args=[2, 3]").strip()
    assert "paused" in shop.ok("why", task_id)
    shop.ok("resume", "celery")
    assert shop.outcome(task_id) == 5


@pytest.mark.slow
def test_a_rate_limit_is_kept_in_the_store(shop):
    times = sorted(map(shop.outcome, shop("[slowly.delay() for _ in range(5)]")))
    assert times[-1] - times[0] > 1


@pytest.mark.slow
def test_queues_change_while_a_task_runs(shop):
    running, waiting = shop("[early.delay('across'), add.apply_async([1, 1], queue='extra')]")
    shop.wait_line("across")
    shop(f"app.control.add_consumer('extra', {REPLY})")
    assert shop.outcome(waiting) == 2
    assert shop("app.control.ping(timeout=3)") == [{"w1@shop": {"ok": "pong"}}]
    shop.release("across")
    shop.wait_state(running, "completed")
    shop(f"app.control.cancel_consumer('extra', {REPLY})")

    def served():
        pools = [pool for session in shop.queue.store.sessions() for pool in session.pools]
        return [share.queue for pool in pools for share in pool.report.queues]

    eventually(lambda: "extra" not in (queues := served()) and queues, WAIT_S, "the queue is not served")


@pytest.mark.slow
def test_both_programs_grow_the_pool(shop):
    ids = shop("[early.delay('grown') for _ in range(4)]")
    shop(f"app.control.pool_grow(1, {REPLY})")
    shop.wait_line("grown", 3)
    assert slots(shop) == [3]
    shop.ok("scale", "celery", "4")
    shop.wait_line("grown", 4)
    shop.release("grown")
    assert set(map(shop.outcome, ids)) == {"grown"}
