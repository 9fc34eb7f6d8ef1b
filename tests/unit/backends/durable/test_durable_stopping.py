"""A cancel, a timeout or a snooze stops the run, whatever the job's code catches."""

import asyncio
import multiprocessing
import subprocess
import threading
import time
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import anyio
import pytest
from durablekit import as_job, open_lab

import callboard
from callboard import Snooze, StepFailed, Throttled, TimeLimitExceeded, current_job
from callboard.backends.durable import stops
from callboard.backends.system import process_start
from callboard.core.definitions.hooks import hooks


@pytest.fixture
def lab():
    with open_lab() as opened:
        yield opened


def fail(error):
    raise error


def time_out():
    """Interrupt the job as its executor does."""
    raise TimeLimitExceeded(current_job().report.run.stop(threading.get_ident(), cancelled=False))


def warnings_of(lab):
    return [warning[:2] for warning in lab.queue.job(lab.id).warnings]


@pytest.mark.ci
@pytest.mark.parametrize("caught", [Exception, BaseException, callboard.QueueError, (Snooze, TimeLimitExceeded)])
@pytest.mark.parametrize(
    ("stop", "outcome"),
    [(time_out, "retried"), (lambda: fail(Snooze(9)), "snoozed"), (lambda: fail(Throttled(9)), "snoozed")],
)
def test_stop_takes_no_fallback_and_runs_cleanup(lab, caught, stop, outcome):
    def order():
        job = current_job()
        try:
            job.step("card", lambda: lab.do("card") if lab.did else stop())
        except caught:
            job.step("invoice", lab.do, "invoice")
        finally:
            job.step("unlock", lab.do, "unlock")
        job.step("ship", lab.do, "ship")

    assert (lab.start(order, retry_after=9), lab.did) == ([outcome], ["unlock"])
    assert (lab.work(9), lab.did) == (["completed"], ["unlock", "card", "ship"])


def test_except_exception_sees_no_stop(lab):
    def order():
        try:
            with suppress(Exception):
                current_job().step("poll", fail, Snooze(9))
            lab.do("fallback outside a step")
        except Snooze as snooze:
            lab.do(snooze.after)

    assert (lab.start(order), lab.did) == (["snoozed"], [9])


def test_handler_that_raises_again_cleans_up_at_a_timeout(lab):
    def load():
        try:
            current_job().step("read", time_out)
        except BaseException:
            current_job().step("mark", lab.do, "marked")
            raise

    assert (lab.start(load, max_attempts=1), lab.did, warnings_of(lab)) == (["failed"], ["marked"], [])


def test_stop_leaves_a_retry_loop_that_catches_everything(lab):
    def load():
        for _ in range(1_000):
            with suppress(Exception):
                current_job().step("read", time_out)
            lab.do("again")

    assert (lab.start(load, max_attempts=1), lab.did) == (["failed"], [])


@pytest.mark.parametrize("is_async", [False, True])
def test_step_that_snoozes_raises_nothing_into_except_exception(lab, is_async):
    pauses = [Snooze(9)]

    def send(address):
        if address == 1 and pauses:
            raise pauses.pop()
        lab.do(f"sent {address}")

    def newsletter():
        for address in range(4):
            try:
                current_job().step(f"send {address}", send, address)
            except Exception:  # noqa: BLE001 - the handler under test
                lab.do(f"bad {address}")

    async def anewsletter():
        for address in range(4):
            try:
                await current_job().astep(f"send {address}", send, address)
            except Exception:  # noqa: BLE001 - the handler under test
                lab.do(f"bad {address}")

    assert (lab.start(anewsletter if is_async else newsletter), lab.did) == (["snoozed"], ["sent 0"])
    assert (lab.work(9), lab.did[1:]) == (["completed"], ["sent 1", "sent 2", "sent 3"])


@pytest.mark.parametrize("strict", [False, True])
def test_step_that_a_handler_may_not_run_is_reported(lab, strict):
    def load():
        try:
            current_job().step("read", time_out)
        except TimeLimitExceeded:
            current_job().step("mark", lab.do, "marked")

    lab.start(load, max_attempts=1, strict=strict)
    assert (lab.did, warnings_of(lab)) == ([], [("step_skipped", "mark")])


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("in_backoff", [False, True])
def test_cancel_in_a_backoff_reports_the_step_in_finally(lab, is_async, in_backoff):
    card = callboard.step(lab.do, retry_after=60)

    def order():
        try:
            current_job().step("card", card, "card", 1)
        finally:
            current_job().step("unlock", lab.do, "unlock")
        current_job().receive("delivered")

    async def aorder():
        try:
            await current_job().astep("card", card, "card", 1)
        finally:
            await current_job().astep("unlock", lab.do, "unlock")
        await current_job().areceive("delivered")

    lab.start(aorder if is_async else order)
    lab.work(0 if in_backoff else 100)
    assert warnings_of(lab) == []
    lab.queue.cancel(lab.id)
    assert warnings_of(lab) == ([("step_skipped", "unlock")] if in_backoff else [])


def test_timeout_swallowed_between_steps_allows_only_cleanup(lab):
    @contextmanager
    def locked():
        try:
            yield
        except BaseException:
            current_job().step("reraising", lab.do, "reraising")
            raise

    def order():
        job = current_job()
        with ExitStack() as stack, locked(), ThreadPoolExecutor() as pool:
            stack.callback(job.step, "exit", lab.do, "exit")
            try:
                with suppress(Exception):
                    time_out()
            finally:
                pool.submit(job.step, "finally", lab.do, "finally").result()
            job.run("ship", as_job(lab.do).bind("ship"))

    assert (lab.start(order, max_attempts=1), lab.did) == (["failed"], ["finally", "reraising", "exit"])
    assert lab.queue.job(lab.id).error_kind == "Timeout"


def test_async_cleanup_runs_in_other_tasks_and_fallbacks_do_not(lab):
    async def pay(main):
        async def card():
            current_job().report.run.stop(None, cancelled=False)
            main.cancel()
            await asyncio.Event().wait()

        try:
            await current_job().astep("card", card)
        except asyncio.CancelledError:
            await current_job().astep("invoice", lab.do, "invoice")

    async def order():
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(pay(asyncio.current_task()))
        finally:
            await asyncio.shield(current_job().astep("unlock", lab.do, "unlock"))

    assert (lab.start(order, max_attempts=1), lab.did) == (["failed"], ["unlock"])


@pytest.mark.parametrize("answer", [lambda: "declined", lambda: fail(ValueError("declined"))])
def test_step_that_swallows_the_timeout_has_no_outcome(lab, answer):
    def card():
        try:
            return time_out() if current_job().attempt == 1 else "paid"
        except TimeLimitExceeded:
            return answer()

    def order():
        with suppress(ValueError):
            return current_job().step("card", card)

    assert (lab.start(order), lab.finish()) == (["retried", "completed"], "paid")


@pytest.mark.parametrize("strict", [False, True])
def test_plain_job_that_catches_its_timeout_has_timed_out(lab, strict):
    def search():
        with suppress(TimeLimitExceeded):
            time_out()

    assert lab.start(search, strict=strict, max_attempts=1) == ["failed"]


@pytest.mark.parametrize("attempts", [1, 3])
def test_job_timeout_uses_a_step_attempt_until_an_operator_retries(lab, attempts):
    @callboard.step(max_attempts=1)
    def pay():
        lab.do("pay")
        return time_out() if len(lab.did) == 1 else "paid"

    assert lab.start(lambda: current_job().step("pay", pay), max_attempts=attempts)[-1] == "failed"
    assert lab.did == ["pay"]
    lab.queue.failed.retry(lab.id)
    assert lab.finish() == "paid"


@pytest.mark.parametrize(("name", "outcome"), [("{0}", "completed"), ("{0} {1}", "failed")])
def test_progress_before_a_timeout_restarts_the_attempts(lab, name, outcome):
    def export():
        job = current_job()
        for part in range(6):
            before = len(lab.did)
            job.step(name.format(part, job.attempt), lab.do, part)
            if len(lab.did) > before:
                time_out()

    assert lab.start(export)[-1] == outcome


@pytest.mark.parametrize(("strict", "did"), [(False, ["pay"]), (True, [])])
def test_step_timeout_above_the_jobs_is_reported(lab, strict, did):
    lab.start(lambda: current_job().step("pay", callboard.step(lab.do, timeout=600), "pay"), strict=strict)
    assert (lab.did, warnings_of(lab)) == (did, [("step_timeout_too_long", "pay")] * (not strict))


def test_outer_step_timeout_is_no_failure_of_the_inner_step(lab):
    @callboard.step(timeout=0.05, max_attempts=1)
    def outer():
        with suppress(BaseException):
            current_job().step("inner", callboard.step(time.sleep, retry_after=0), 10)
        current_job().step("fallback", lab.do, "fallback")

    def order():
        with pytest.raises(StepFailed) as failed:
            current_job().step("outer", outer)
        return failed.value.kind

    assert (lab.start(order), lab.finish(), lab.did) == (["completed"], "Timeout", [])


async def holding_cancel_back(work):
    thread = asyncio.get_running_loop().run_in_executor(None, work)
    try:
        await asyncio.shield(thread)
    finally:
        await thread


@pytest.mark.parametrize(
    "elsewhere",
    [
        asyncio.to_thread,
        anyio.to_thread.run_sync,
        holding_cancel_back,
        lambda work: asyncio.shield(asyncio.to_thread(work)),
    ],
)
@pytest.mark.parametrize("awaits_cancel", [True, False])
def test_fallback_waits_for_the_thread_of_a_cancelled_step(lab, elsewhere, awaits_cancel):
    async def order():
        job, begun, loop = current_job(), asyncio.Event(), asyncio.get_running_loop()

        def charge():
            loop.call_soon_threadsafe(begun.set)
            time.sleep(0.1)  # the slow call
            lab.do("charged")

        task = asyncio.create_task(job.astep("charge", elsewhere, charge))
        await begun.wait()
        task.cancel()
        if awaits_cancel:
            await asyncio.wait([task])
            lab.do("refunded")
        else:
            await job.astep("refund", lab.do, "refunded")

    assert (lab.start(order), lab.did) == (["completed"], ["charged", "refunded"])


def test_thread_that_outlasts_the_wait_refuses_the_job(lab, monkeypatch):
    monkeypatch.setattr(stops, "WAIT_MAX_S", 0.0)
    release = threading.Event()
    with ThreadPoolExecutor() as pool:

        def charge():
            pool.submit(release.wait, 30)
            time_out()

        assert lab.start(lambda: current_job().step("charge", charge)) == ["failed"]
        release.set()
    assert "step 'charge' still runs" in lab.queue.job(lab.id).error


@pytest.mark.linux
def test_stopped_step_kills_the_children_of_its_shell(lab):
    def convert():
        with subprocess.Popen(["/bin/sh", "-c", "sleep 60 & echo $!; wait"], stdout=subprocess.PIPE) as shell:
            assert Path(f"/proc/{lab.do(int(shell.stdout.readline()))}").exists()
            try:
                time_out()
            finally:
                shell.kill()

    lab.start(lambda: current_job().step("convert", convert), max_attempts=1)
    assert process_start(lab.did[0]) == -1


def test_async_step_that_blocks_past_its_timeout_is_reported(lab):
    @callboard.step(timeout=0.001)
    async def pay():
        threading.Event().wait(0.01)
        return lab.do("pay")

    async def order():
        return await current_job().astep("pay", pay)

    assert (lab.start(order), lab.did, warnings_of(lab)) == (["completed"], ["pay"], [("step_overran", "pay")])


@pytest.mark.parametrize("is_async", [False, True])
def test_state_is_saved_only_after_the_hooks(lab, monkeypatch, is_async):
    @contextmanager
    def transaction(_job):
        yield
        lab.do("commit", 1)

    def deposit():
        state = current_job().state
        state["balance"] = state.get("balance", 0) + lab.do(5)

    async def deposit_async():
        deposit()

    monkeypatch.setattr(hooks, "around", [transaction])
    assert lab.start(deposit_async if is_async else deposit, serial="account") == ["retried", "completed"]
    assert (lab.did, lab.queue.state("account")) == ([5, "commit", 5, "commit"], {"balance": 5})


def test_hook_cannot_swallow_a_stop(lab, monkeypatch):
    monkeypatch.setattr(hooks, "around", [lambda _job: suppress(Exception)])
    assert lab.start(lambda: current_job().step("poll", fail, Snooze(9))) == ["snoozed"]


def test_hook_cannot_swallow_the_timeout_of_a_plain_job(lab, monkeypatch):
    monkeypatch.setattr(hooks, "around", [lambda _job: suppress(Exception)])
    assert lab.start(time_out, max_attempts=1) == ["failed"]


@pytest.mark.parametrize("is_async", [False, True])
def test_hook_rolls_back_a_plain_job_that_has_swallowed_its_timeout(lab, monkeypatch, is_async):
    @contextmanager
    def transaction(_job):
        try:
            yield
        except TimeLimitExceeded:
            lab.do("rollback")
            raise
        lab.do("commit")

    def mail():
        with suppress(Exception):
            time_out()

    async def amail():
        mail()

    monkeypatch.setattr(hooks, "around", [transaction])
    assert (lab.start(amail if is_async else mail, max_attempts=1), lab.did) == (["failed"], ["rollback"])


def test_time_left_counts_from_the_start_on_a_test_s_clock_too(lab):
    lab.start(lambda: lab.do(current_job().time_left_s), timeout=1_000)
    assert 900 < lab.did[0] <= 1_000


def test_handler_that_raises_its_error_by_name_is_cleanup(lab):
    def order():
        try:
            current_job().step("card", time_out)
        except TimeLimitExceeded as error:
            current_job().step("unlock", lab.do, "unlock")
            raise error  # noqa: TRY201 - what is tested

    assert (lab.start(order, max_attempts=1), lab.did) == (["failed"], ["unlock"])


def test_snooze_uses_no_attempt_of_a_concurrent_step(lab):
    async def order():
        begun, is_first = asyncio.Event(), not lab.did

        @callboard.step(max_attempts=1)
        async def upload():
            lab.do("upload")
            begun.set()
            if is_first:
                await asyncio.Event().wait()

        async def poll():
            if is_first:
                await begun.wait()
                raise Snooze(9)

        async with asyncio.TaskGroup() as group:
            group.create_task(current_job().astep("upload", upload))
            group.create_task(current_job().astep("poll", poll))

    assert (lab.start(order), lab.work(9)) == (["snoozed"], ["completed"])


@pytest.mark.slow
def test_stopped_step_waits_for_its_work_in_a_process_pool(lab):
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:

        def render():
            lab.do(pool.submit(time.sleep, 0.3))
            time_out()

        lab.start(lambda: current_job().step("render", render), max_attempts=1)
        assert lab.did[0].done()


@pytest.mark.slow
@pytest.mark.parametrize("in_thread", [False, True])
def test_stuck_step_is_reported_before_its_process_would_be_killed(lab, in_thread):
    def hang():
        deadline_s = time.monotonic() + 10
        while not warnings_of(lab) and time.monotonic() < deadline_s:
            threading.Event().wait(0.05)
        lab.do(warnings_of(lab))

    def charge():
        if in_thread:
            threading.Thread(target=hang).start()
            time_out()
        with suppress(TimeLimitExceeded):
            time_out()
        hang()

    lab.start(lambda: current_job().step("charge", charge), max_attempts=1)
    assert lab.did == [[("step_still_running", "charge")]]


async def clean_up_slowly(work):
    try:
        await asyncio.Event().wait()
    finally:
        await work


@pytest.mark.parametrize(
    "block_on",
    [
        asyncio.shield,
        lambda work: asyncio.wait([asyncio.create_task(work)]),
        lambda work: asyncio.wait_for(asyncio.shield(work), 60),
        lambda work: asyncio.gather(asyncio.sleep(60), clean_up_slowly(work)),
    ],
)
def test_stopped_step_awaits_only_the_tasks_that_it_was_blocked_on(lab, block_on):
    async def order():
        job, begun, stopped, kept = current_job(), asyncio.Event(), asyncio.Event(), []

        async def charge():
            await stopped.wait()
            await asyncio.sleep(0.05)  # the slow call
            lab.do("charged")

        async def pay():
            kept.append(asyncio.create_task(asyncio.Event().wait()))  # a client's keep-alive
            asyncio.get_running_loop().call_soon(begun.set)
            await block_on(charge())

        task = asyncio.create_task(job.astep("pay", pay))
        await begun.wait()
        task.cancel()
        stopped.set()
        await asyncio.wait([task])
        await job.astep("refund", lab.do, "refunded")
        assert kept[0].cancel(), "it still ran"
        await asyncio.wait(kept)

    assert (lab.start(order, strict=True), lab.did) == (["completed"], ["charged", "refunded"])
    assert warnings_of(lab) == [("left_running", "pay")]
