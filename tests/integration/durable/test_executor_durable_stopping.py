"""Cancels and timeouts of durable jobs, on a real node with each executor."""

import pytest
from clikit import Place
from kit import eventually

import callboard

APP = """
import asyncio, contextlib, threading, time, callboard

def did(what):
    with open(callboard.current_job().name, "a") as file:
        print(what, file=file)

@callboard.job(timeout=100)
def order():
    job = callboard.current_job()
    try:
        job.step("card", lambda: (did("card"), time.sleep(100)))
    except BaseException:
        job.step("invoice", did, "invoice")
    finally:
        job.step("unlock", did, "unlock")

@callboard.job(timeout=100)
async def async_order():
    job = callboard.current_job()
    try:
        await job.astep("card", lambda: did("card") or asyncio.sleep(100))
    except BaseException:
        await job.astep("invoice", did, "invoice")
    finally:
        await job.astep("unlock", did, "unlock")

@callboard.job(timeout=100)
def plain():
    try:
        did("card"), time.sleep(100)
    except Exception:
        did("unlock")

@callboard.job(max_attempts=1)
def long_step():
    callboard.current_job().step("transcode", callboard.step(time.sleep, timeout=3600), 6)
    did("transcoded")
    time.sleep(100)

@callboard.step(max_attempts=1, timeout=60)
def pay():
    did("pay")
    while True:
        with contextlib.suppress(Exception):
            threading.Event().wait()

@callboard.job(timeout=5, retry_after=0)
def stuck():
    callboard.current_job().step("pay", pay)
"""


@pytest.mark.slow
@pytest.mark.parametrize("executor", ["process", "thread", "asyncio"])
def test_executor_stops_durable_jobs(tmp_path, executor):
    (tmp_path / "stops.py").write_text(APP)
    place = Place(tmp_path)

    def end_of(name):
        eventually(lambda: queue.job(name).state in ("completed", "failed", "cancelled"), 60, f"the end of {name}")
        return queue.job(name).state, (tmp_path / name).read_text().split()

    with (
        callboard.connect(f"sqlite:///{tmp_path}/callboard.db") as queue,
        place.node("--executor", executor, "--queue", "default:3", "--timeout", "5", app="stops") as node,
    ):
        for name in ("order", "async_order", "plain"):
            place.ok("push", name, "--id", name, "--app", "stops")
            eventually(lambda file=tmp_path / name: file.exists() and file.read_text(), 60, "the first step")
            queue.cancel(name)
            assert end_of(name) == ("cancelled", ["card", "unlock"])
        for name in ("long_step", "stuck"):
            place.ok("push", name, "--id", name, "--app", "stops")
        assert (end_of("long_step"), queue.job("long_step").error_kind) == (("failed", ["transcoded"]), "Timeout")
        assert (end_of("stuck"), queue.job("stuck").error_kind) == (("failed", ["pay"]), "StepFailed")
        assert "warning: step 'pay' has a timeout of 60 s" in place.ok("job", "stuck")
        assert [(event["job"], event["code"]) for event in node.events if event["event"] == "job.warning"] == [
            ("order", "step_skipped"),
            ("async_order", "step_skipped"),
            ("stuck", "step_timeout_too_long"),
            ("stuck", "step_still_running"),
        ]
        assert queue.job("stuck").warnings[-1].code == "step_still_running"
