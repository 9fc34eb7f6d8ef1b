"""Celery runs and reads the tasks that `callboard.celery` of 1.5.0 has stored; see `tests/upgrade/native_fill.py`."""

from __future__ import annotations

import os
import shutil
from contextlib import contextmanager, nullcontext

import old_version
import pytest
from brokerkit import WAIT_S, Project, Raised
from kit import eventually, require
from ownworkerkit import Program, own_worker
from servers import shared
from stored_data import FILES, PAYLOAD_KEY, load

from callboard.core.scheduling.cron_reads import read_schedules

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

QUEUES = "celery,default,later,paused1,paused2"
VALUES = (
    "[b'\\xff', 1180591620717411303424, UUID('00000000-0000-0000-0000-000000000001'), Decimal('1.5'), "
    "datetime.datetime(2026, 1, 2, 0, 0, tzinfo=datetime.timezone.utc)]"
)
ENDED = {
    "an id with blanks": 3,
    "old-large": "x" * 70_000,
    "old-failure": "OutOfStock",
    "old-time-limit": "TimeLimitExceeded",
    "old-chain": 9,
    "old-first": 4,
    "old-broken-chain": "OutOfStock",
    "old-held-up": "OutOfStock",
    "old-revoked": "TaskRevokedError",
}
OUTCOMES = {
    "waiting": 50,
    "eta": 51,
    "expired": "TaskRevokedError",
    "linked": 15,
    "link-error": "OutOfStock",
    "values": VALUES,
    "row": [True, "book"],
    "row-gone": "DoesNotExist",
    "chunks": 33,
    "retrying": 12,
    "chain": 112,
    "chain-eta": 14,
    "chain-retrying": 1_022,
    "chain-values": VALUES,
    "chain-large": 70_000,
    "chain-breaks": "OutOfStock",
    "chord": 9,
    "chord-of-chains": 13,
    "chord-breaks": "OutOfStock",
    "chord-added": 8,
    "chord-adds": 18,
    "replaced": 9,
    "replaced-by-chains": [11, 12],
    "replaced-fails": "OutOfStock",
    "replacing": 13,
    "chain-replaces": 27,
    "died": "WorkerLostError",
}
LEDGER = {
    "add 15 1000",
    "add 9 2000",
    "add 13 3000",
    "add 50 5",
    "errback link-error OutOfStock",
    "sent_errback link-error",
    "errback chord-breaks ChordError",
    "errback replaced-fails OutOfStock",
    "errback died WorkerLostError",
    "retrying retrying 11 1",
    "retrying retrying 12 2",
    "retrying step-retrying 21 1",
    "retrying step-retrying 22 2",
}
"""Lines that links, errbacks, retries and the admin's cron entry write."""
DONE_BEFORE = {
    "add 1 1",
    "add 1 3",
    "add 6 6",
    "add 20 32",
    "add 20 33",
    "replaced replaced",
    "replaced replacing",
    "dies",
}
"""Lines of tasks that have run before, or must not run."""
SEND_CHAINS = """
from native_app import add
for number in range(9):
    (add.s(number, 0) | add.s(100) | add.s(1000)).apply_async(task_id=f"c{number}")
"""


def as_it_is(_url):
    """Make no tables."""


@contextmanager
def project(folder, kind, lock="broker"):
    if kind in FILES:
        database = nullcontext(f"sqlite:///{folder}/jobs.db")
    else:
        database = shared.redis_database() if kind == "redis" else shared.database(kind, as_it_is)
    with database as url, pytest.MonkeyPatch.context() as patch, Project(folder, url, lock) as shop:
        load(kind, url, f"{old_version.V1_5}-celery")
        if kind == "sealed":
            patch.setenv("CALLBOARD_PAYLOAD_KEY", PAYLOAD_KEY)
            shop.env["CALLBOARD_PAYLOAD_KEY"] = PAYLOAD_KEY
        shutil.copy(old_version.HERE / "native_app.py", folder)
        (folder / "broker_app.py").write_text("from native_app import OutOfStock, add, app, make_row")
        shop("make_row().pk")
        yield shop


@pytest.fixture(params=["sqlite", "sealed", "postgresql", "mariadb", "mysql", "redis"])
def shop(request, tmp_path):
    with project(tmp_path, request.param) as shop:
        yield shop


def worker_of(shop, command):
    if command == "node":
        return shop.worker("--queue", f"{QUEUES}:2", "--beat")
    return own_worker(shop, "-c", "1", "-Q", QUEUES, "-B")


def entries(shop):
    return {row.job.name: row.job.queue for row in read_schedules(shop.queue.store)}


def test_old_results_are_read_without_a_worker(shop):
    assert {task_id: shop.outcome(task_id) for task_id in ENDED} == ENDED
    assert shop("repr(outcome('old-values'))") == VALUES
    error = "app.AsyncResult('old-failure').result"
    assert shop(f"[type({error}) is OutOfStock, {error}.args, {error}.left]") == [True, ["no tea"], 0]
    limit = "app.AsyncResult('old-time-limit').result"
    assert shop(f"[type({limit}).__module__, {limit}.args]") == ["billiard.exceptions", [0.2]]
    with pytest.raises(Raised, match="OutOfStock: no tea"):
        shop("app.AsyncResult('old-failure').get(1)")
    assert shop("[app.AsyncResult('old-state').state, app.AsyncResult('old-state').info]") == ["PARKED", {"at": 3}]
    assert shop("[child.get(1) for child in app.AsyncResult('old-parent').children]") == [42]
    assert shop("[app.AsyncResult(one).state for one in ('waiting', 'chain', 'unknown')]") == ["PENDING"] * 3
    assert shop("app.GroupResult.restore('old-group').get(1)") == list(range(100, 112))
    assert shop("[app.GroupResult.restore('old-group').delete(), app.backend.restore_group('old-group')]")[1] is None


def test_a_revoked_task_is_cancelled_since_it_may_outlast_the_revocation(shop):
    revoked = ["far-eta", "chain-eta", "step-retrying"]
    shop(f"app.control.revoke({[*revoked, 'old-chain', 'an id with blanks', 'unknown']})")
    jobs = ["far-eta", "chain-eta", "chain-retrying~retrying"]
    assert [shop.queue.job(one).state for one in jobs] == ["cancelled"] * 3
    assert [shop.outcome(one) for one in revoked] == ["TaskRevokedError"] * 3
    assert [shop.outcome(one) for one in ("old-chain", "an id with blanks")] == [9, 3]


def check_takeover(shop, command, repeated=()):
    queue = shop.queue
    for job in queue.jobs(state="delayed", limit=100):
        if job.name == "native_app.retrying":
            queue.reschedule(job.id, delay=0)
    assert entries(shop).keys() > {"admin:celery"}
    # The other one had completed, and its sender kept results for only a day.
    limited = [number for number in range(2) if queue.job(f"limited-{number}").state != "completed"]
    with worker_of(shop, command):
        assert [shop.outcome(f"limited-{number}") for number in limited] == limited
        assert {task_id: shop.outcome(task_id) for task_id in OUTCOMES} == OUTCOMES
        eventually(lambda: set(shop.ledger) >= LEDGER, 2 * WAIT_S, "the links and the cron entry have run")
        eventually(lambda: entries(shop) == {"admin:celery": "celery"}, WAIT_S, "the cron entries are taken over")
        shop.wait_state("chain", "completed")
        assert [queue.result(one, WAIT_S) for one in ("chain", "waiting")] == [112, 50]  # where the copy reads them
        for broken in ("chain-breaks", "chain-stops", "chord-breaks", "link-error"):
            shop.wait_state(broken, "failed")
        failed = {job.id for job in queue.jobs(state="failed", limit=100) if job.name == "native_app.sell"}
        assert {one for one in failed if one.startswith(("link-error", "chain-breaks"))} == {
            "link-error",
            "chain-breaks~sell",
        }
        assert "raise OutOfStock" in queue.job("link-error").traceback
        once = [line for line in shop.ledger if line not in ("add 50 5", *repeated)]
        assert (sorted(once), DONE_BEFORE & set(once)) == (sorted(set(once)), set())
        assert [queue.job(one).state for one in ("far-eta", "removed")] == ["delayed", "delayed"]

        shop.release("stock")
        queue.failed.retry("chain-breaks")
        shop.wait_state("chain-breaks", "completed")
        assert shop("app.AsyncResult('chain-breaks').get(5)") == 8


@pytest.mark.parametrize("command", ["worker", "node"])
def test_celery_runs_what_is_left(shop, command):
    check_takeover(shop, command)


def test_the_oldest_celery_runs_what_is_left(tmp_path):
    with project(tmp_path, "sqlite", "broker-oldest") as shop:
        check_takeover(shop, "worker", ["add 13 3000"])  # it calls a link twice if a chain replaces its task


def test_a_chain_without_the_result_backend_fails_with_the_remedy_and_can_be_retried(tmp_path):
    with project(tmp_path, "sqlite") as shop:
        del shop.env["CELERY_RESULT_BACKEND"]
        with own_worker(shop, "-c", "1", "-Q", QUEUES):
            shop.wait_state("chain", "failed")
            shop.wait_line("add 15 1000")
        assert "CELERY_RESULT_BACKEND=callboard://" in shop.queue.job("chain~add-2").error
        shop.env["CELERY_RESULT_BACKEND"] = "callboard://"
        shop.queue.failed.retry("chain")
        with own_worker(shop, "-c", "1", "-Q", QUEUES):
            assert shop.queue.result("chain", WAIT_S) == 112


def test_beside_a_node_of_the_copy_each_task_runs_once(tmp_path):
    files = old_version.from_history(old_version.V1_5)
    require(files, "the commit of 1.5.0 is not here: run the tests in a whole clone (`git fetch --unshallow`)")
    old_version.lay_out(tmp_path / "lib", files)
    with Project(tmp_path) as shop:
        shutil.copy(old_version.HERE / "native_app.py", tmp_path)
        (tmp_path / "broker_app.py").write_text("from native_app import add, app")
        new_env = shop.env
        old_env = {name: value for name, value in new_env.items() if not name.startswith("CELERY_")}
        old_env["PYTHONPATH"] = os.fspath(tmp_path / "lib")
        with own_worker(shop, "-c", "1", "-Q", "celery,default"):
            shop.env = old_env
            with Program(shop, "-m", "callboard", "node", "--app", "native_app", "--queue", "default:1") as old:
                old.wait_text("session_opened")
                assert shop.python("-c", SEND_CHAINS).returncode == 0
                shop.env = new_env
                sent = [shop(f"add.apply_async((-1, {number}), queue='default')") for number in range(9)]
                assert [shop.outcome(f"c{number}") for number in range(9)] == list(range(1_100, 1_109))
                assert list(map(shop.outcome, sent)) == list(range(-1, 8))
        assert len(shop.ledger) == len(set(shop.ledger)) == 36
