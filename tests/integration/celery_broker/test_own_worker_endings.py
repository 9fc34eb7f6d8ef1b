"""A task of `celery worker` has one ending, and then its slot comes back."""

from __future__ import annotations

import os
import signal
from contextlib import closing, suppress
from urllib.parse import urlsplit

import pytest
import servers
from brokerkit import WAIT_S, Project
from kit import eventually, family
from ownworkerkit import own_worker, sidecar_pid
from servers.proxy import Proxy, through

pytestmark = pytest.mark.slow
LINKS = "link=note.si('ship'), link_error=note.si('refund')"
DROPPED = "its result and its callbacks are dropped"
PROGRAMS = """
import subprocess

def convert():
    if not os.path.exists("deployed"):
        try:
            subprocess.run("echo $$ >> programs; exec sleep 100", shell=True, check=True)
        finally:
            record("died")
    record("converted")
    return "video"

convert_late = app.task(convert, name="convert_late", acks_late=True)
convert_early = app.task(convert, name="convert_early")
convert_retried = app.task(
    convert, name="convert_retried", acks_late=True, autoretry_for=[Exception], default_retry_delay=0
)

@app.task(name="own_error", acks_late=True)
def own_error():
    raise ValueError(hold("own_error"))

@app.task(name="in_shell", acks_late=True)
def in_shell():
    if not os.path.exists("deployed") and os.system("echo $$ >> programs; exec sleep 100"):
        raise RuntimeError("no video")
    return "video"
"""
ENDINGS = """
class InContext(app.Task):
    def __call__(self, *args):
        return super().__call__(*args)

def finish(self, how):
    hold("charge")
    if how == "retry":
        raise self.retry(countdown=0)
    if how == "progress":
        self.update_state(state="PROGRESS")
    if how == "raise":
        raise KeyError

charge = app.task(name="charge", bind=True)(finish)
in_context = app.task(name="in_context", bind=True, base=InContext)(finish)
"""


@pytest.fixture
def shop(tmp_path):
    with Project(tmp_path) as project:
        project.append(ENDINGS)
        yield project


def stored(shop, ids):
    return shop(f"[type(app.backend.get_task_meta(one, cache=False)['result']).__name__ for one in {ids}]")


@pytest.mark.parametrize(("pool", "backend"), [("prefork", "own"), ("threads", "other"), ("spawn", "own")])
def test_a_task_that_was_declared_lost_has_no_second_ending(shop, pool, backend):
    if backend == "other":
        shop.env["CELERY_RESULT_BACKEND"] = shop.enter_context(servers.redis()).url
    ways = ["return", "raise", "retry", "progress"]
    if pool == "spawn":
        shop.configure(worker_pool_start_method="spawn")
        pool, ways = "prefork", ["return"]
    with own_worker(shop, "-P", pool, "-c", str(len(ways) + 2)) as worker:
        ids = shop(f"[in_context.delay('return'), *(charge.apply_async([how], {LINKS}) for how in {ways})]")
        shop.wait_line("charge", len(ids))
        os.kill(sidecar_pid(shop), signal.SIGKILL)
        shop.wait_line("refund", len(ways))
        shop.release("charge")
        worker.wait_text(DROPPED, len(ids))
        shop("outcome(now.delay())")
        assert set(stored(shop, ids)) == {"WorkerLostError"}
        assert [shop.ledger.count(line) for line in ("charge", "refund", "ship")] == [len(ids), len(ways), 0]
        shop.queue.failed.retry(ids[1])
        shop.wait_line("ship")


def test_a_worker_that_was_paused_for_longer_than_its_session_drops_its_results(shop):
    shop.env |= {"CALLBOARD_STORE": shop.enter_context(servers.redis()).url, "CALLBOARD_SESSION_TTL": "5"}
    with own_worker(shop) as worker:
        ids = shop(f"[charge.delay('return'), charge.apply_async(['return'], {LINKS})]")
        shop.wait_line("charge", 2)
        worker.signal_all(signal.SIGSTOP)
        shop.release("charge")
        with own_worker(shop, "-P", "solo", name="w2@shop"):
            shop.wait_line("refund")
            worker.signal_all(signal.SIGCONT)
            worker.wait_text(DROPPED, 2)
            shop("outcome(now.delay())")
    assert stored(shop, ids) == ["WorkerLostError"] * 2
    assert "ship" not in shop.ledger


def test_a_frozen_sidecar_is_replaced_and_a_task_that_has_ended_meanwhile_gets_no_errback(shop):
    shop.env["CALLBOARD_STORE"] = shop.enter_context(servers.redis()).url
    with own_worker(shop, "-c", "1") as worker:
        task_id = shop(f"charge.apply_async(['return'], ignore_result=True, {LINKS})")
        shop.wait_line("charge")
        os.kill(sidecar_pid(shop), signal.SIGSTOP)
        shop.release("charge")
        worker.wait_text("starts again: its process was frozen")
        shop.wait_state(task_id, "failed")
        shop("outcome(now.delay())")
    assert [line for line in shop.ledger if line in ("ship", "refund")] == ["ship"]


def test_a_soft_time_limit_spares_a_task_that_has_returned_and_waits_for_the_store(shop):
    url = shop.enter_context(servers.redis()).url
    proxy = shop.enter_context(closing(Proxy(urlsplit(url).port)))
    shop.env |= {"CALLBOARD_STORE": through(url, proxy.port), "CELERY_RESULT_BACKEND": url}
    shop.append("@app.task\ndef pid():\n    return os.getpid()")
    with own_worker(shop, "-c", "1") as worker:
        pid, task_id = shop(f"[outcome(pid.delay()), charge.apply_async(['return'], {LINKS})]")
        shop.wait_line("charge")
        proxy.cut()
        shop.release("charge")
        worker.wait_text("still waiting for the store")
        os.kill(pid, signal.SIGUSR1)  # as the pool does at the limit
        proxy.heal()
        assert shop.outcome(task_id) is None
        shop.wait_line("ship")


def test_odd_ends_give_their_slot_back(shop):
    shop.configure(worker_lost_wait=1)
    shop.append("""
from celery.exceptions import Retry

@app.task(name="odd")
def odd():
    raise Retry(when="soon")

@app.task(name="dies_once", bind=True, retry_on_worker_lost=True, default_retry_delay=0)
def dies_once(self):
    return self.request.retries or crash()
""")
    with own_worker(shop, "-c", "1"):
        odd, retried = shop("[odd.delay(), dies_once.delay()]")
        assert shop.outcome(retried) == 1
        assert shop.wait_state(retried, "completed").result.startswith("Retry")
        assert "ValueError" in shop.wait_state(odd, "failed").error


def test_sigterm_to_all_processes_is_a_warm_shutdown(shop):
    with own_worker(shop, "-c", "3") as worker:
        ids = shop("[early.delay('long'), late.delay('long')]")
        shop.wait_line("long", 2)
        for pid in [*set(family(worker.pid)) - {worker.pid}, worker.pid]:
            os.kill(pid, signal.SIGTERM)
        worker.wait_text("Warm shutdown")
        shop.release("long")
        assert worker.wait(WAIT_S) == 0
    assert [shop.queue.job(one).state for one in ids] == ["completed"] * 2
    assert "callboard: " not in worker.log


@pytest.mark.parametrize("pool", ["prefork", "threads", "node"])
@pytest.mark.parametrize("programs_first", [False, True])
def test_an_acks_late_task_whose_program_got_sigterm_too_runs_again(shop, pool, programs_first):
    shop.append(PROGRAMS)
    (programs := shop.folder / "programs").touch()
    node = shop.worker("--queue=celery:3", "--stop-grace", "60")
    with node if pool == "node" else own_worker(shop, "-P", pool, "-c", "3") as worker:
        process = worker.process if pool == "node" else worker
        late, early, retried = shop(
            f"[convert_late.apply_async({LINKS}), convert_early.delay(), convert_retried.delay()]"
        )
        eventually(lambda: len(programs.read_text().split()) == 3, WAIT_S, "the programs run")
        (shop.folder / "deployed").touch()
        pids = family(process.pid)
        if programs_first:
            terminate(map(int, programs.read_text().split()))
            shop.wait_line("died", 3)
        terminate(pids)
        assert process.wait(WAIT_S) == 0
    with own_worker(shop, "-P", "solo"):
        assert [shop.outcome(one) for one in (late, early, retried)] == ["video", "CalledProcessError", "video"]
        shop.wait_line("ship")
    assert [line for line in shop.ledger if line in ("converted", "refund")] == ["converted"] * 2


@pytest.mark.parametrize("pool", ["prefork", "node"])
def test_an_acks_late_task_fails_of_an_error_that_sigterm_has_not_caused(shop, pool):
    shop.append(PROGRAMS)
    (programs := shop.folder / "programs").touch()
    node = shop.worker("--queue=celery:3", "--stop-grace", "60")
    with node if pool == "node" else own_worker(shop, "-P", pool, "-c", "3") as worker:
        process = worker.process if pool == "node" else worker
        ids = shop("[own_error.delay(), in_shell.delay()]")
        shop.wait_line("own_error")
        eventually(programs.read_text, WAIT_S, "the program runs")
        (shop.folder / "deployed").touch()
        terminate(family(process.pid))
        shop.release("own_error")
        assert process.wait(WAIT_S) == 0
    with own_worker(shop, "-P", "solo"):
        assert [shop.outcome(one) for one in ids] == ["ValueError", "video"]
    assert shop.ledger.count("own_error") == 1


def terminate(pids):
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGTERM)


def test_sigterm_to_one_process_still_ends_its_task(shop):
    shop.configure(worker_lost_wait=1)
    shop.append("@app.task\ndef pid():\n    return os.getpid()")
    with own_worker(shop, "-c", "1"):
        pid, task_id = shop("[outcome(pid.delay()), early.delay('long')]")
        shop.wait_line("long")
        os.kill(pid, signal.SIGTERM)
        shop.wait_state(task_id, "failed")
