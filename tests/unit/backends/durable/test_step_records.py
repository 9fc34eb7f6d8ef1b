"""The record of each step, as `queue.steps` gives it."""

import asyncio
import threading
from contextlib import suppress
from functools import partial

import pytest
from durablekit import as_job, open_lab

import callboard
from callboard import current_job
from callboard.backends.durable import step_history, step_records
from callboard.backends.executors.runs.run import Run
from callboard.core.durable.history import load_history
from callboard.core.durable.history_format import DONE_AT, Begun, begun_of
from callboard.core.durable.steps import pack_steps
from callboard.core.execution.run_entries import put_steps
from callboard.core.kv.values import Change


@pytest.fixture
def lab():
    with open_lab() as opened:
        yield opened


def errors_of(lab, name="pay"):
    return [error[:3] for error in lab.queue.steps(lab.id)[name].errors]


def test_step_has_its_times_in_a_form_that_older_nodes_read(lab, monkeypatch):
    now_ns = [0]
    monkeypatch.setattr(step_history, "boot_ns", lambda: now_ns[-1])
    lab.start(lambda: current_job().step("pay", now_ns.append, 250_000_000))
    step, store = lab.queue.steps(lab.id)["pay"], lab.queue.store
    assert (step.started_ms, step.duration_s, step.arguments) == (store.store_now_ms(), 0.25, None)
    history, old = load_history(store, lab.id), Begun(step.finished_ms)
    assert begun_of(history[DONE_AT + "pay"]) == old
    assert len(history[DONE_AT + "pay"]) == len(old.pack()) + 2
    page = pack_steps(history | {DONE_AT + "pay": old.pack()}, "")
    store.apply_changes([Change([put_steps(lab.id, page)], owner=lab.id)])
    step = lab.queue.steps(lab.id)["pay"]
    assert (step.state, step.started_at, step.duration_s, step.finished_ms) == ("done", None, None, old.since_ms)


@pytest.mark.ci
@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("own_attempts", [0, 2, 5])
def test_every_attempts_error_is_kept_and_logged(lab, monkeypatch, is_async, own_attempts):
    events = []
    monkeypatch.setattr(Run, "log_event", lambda _, event, fields: events.append((event, fields["step_attempt"])))
    pay = callboard.step(lab.do, max_attempts=own_attempts, retry_after=60) if own_attempts else lab.do

    async def awaiting():
        return await current_job().astep("pay", pay, "down", 3)

    lab.start(awaiting if is_async else lambda: current_job().step("pay", pay, "down", 3), max_attempts=1)
    for _ in range(4):
        lab.work(3_600)
        if lab.queue.job(lab.id).state == "failed":
            assert lab.queue.steps(lab.id)["pay"].state == "failed"
            lab.queue.failed.retry(lab.id)
    assert lab.queue.steps(lab.id)["pay"].result() == "down"
    assert errors_of(lab) == [(number, "ConnectionError", "down") for number in (1, 2, 3)]
    assert events == [("job.step_failed", number) for number in (1, 2, 3)]


def test_records_take_one_write_for_each_attempt(lab, monkeypatch):
    writes, write = [], step_history.StepHistory._write_pages
    monkeypatch.setattr(step_history.StepHistory, "_write_pages", lambda *args: writes.append(1) or write(*args))
    pay = callboard.step(lab.do, retry_after=0)
    lab.start(lambda: [current_job().step(name, pay, name, 1) for name in "ab"], record_arguments=True)
    assert len(writes) == len(lab.did) == 4


def test_errors_of_a_job_that_completes_are_kept_within_their_limits(lab, monkeypatch):
    for name, limit in {"ERRORS_MAX": 4, "STEP_TRACEBACKS_MAX": 2, "JOB_TRACEBACKS_MAX": 3}.items():
        monkeypatch.setattr(step_records, name, limit)

    def job():
        for name in "aaaaaabb":
            with suppress(ConnectionError):
                current_job().step(name, lab.do, "x" * 9_000, 99)

    assert lab.start(job) == ["completed"]
    errors = [error for step in lab.queue.steps(lab.id).values() for error in step.errors]
    assert [(error.attempt, "in do" in error.traceback) for error in errors] == [
        (1, True),
        (2, True),
        (3, False),
        (6, False),
        (1, True),
        (2, False),
    ]
    assert all(error.message == "x" * 500 + "…" and len(error.traceback) <= 4_000 for error in errors)


def test_step_that_the_jobs_timeout_stops_has_one_error(lab):
    def hang():
        run = current_job().report.run
        raise callboard.TimeLimitExceeded(run.stop(threading.get_ident(), cancelled=False))

    lab.start(lambda: current_job().step("pay", hang), max_attempts=1)
    assert [(one.kind, "in hang" in one.traceback) for one in lab.queue.steps(lab.id)["pay"].errors] == [
        ("Timeout", True)
    ]


def test_cancelled_step_is_recorded_as_such(lab):
    async def job():
        async def hang():
            limit.reschedule(0)
            await asyncio.Event().wait()

        with suppress(TimeoutError):
            async with asyncio.timeout(60) as limit:
                await current_job().astep("pay", hang)

    assert lab.start(job) == ["completed"]
    assert [kind for _, kind, _ in errors_of(lab)] == ["Cancelled"]


def test_arguments_are_named_and_secret_ones_never_stored(lab):
    def pay(order, password, *, headers=None):
        del order, password, headers

    def job():
        api_key, step = "hunter2", current_job().step
        step("plain", pay, 1, api_key, headers={"Cookie": api_key})
        step("partial", partial(pay, 2), api_key)
        step("lambda", lambda: pay(3, api_key))
        step("builtin", max, 4, 5)

    lab.start(job, record_arguments=True)
    assert [step.arguments for step in lab.queue.steps(lab.id).values()] == [
        {"order": 1, "password": "***", "headers": {"Cookie": "***"}},
        {"order": 2, "password": "***"},
        {"api_key": "***"},
        {"1": 4, "2": 5},
    ]
    assert b"hunter2" not in b"".join(load_history(lab.queue.store, lab.id).values())


def test_connection_of_a_transaction_shifts_no_name():
    assert step_records.short_arguments(
        lambda _db, token, order: (token, order), {"1": "a", "2": 7}, in_transaction=True
    ) == {"token": "***", "order": 7}


def test_children_and_compensations_have_their_jobs_outcomes(lab):
    work = as_job(lambda what, fails=0: lab.do(what, fails), permanent=ConnectionError)

    def job():
        current_job().compensate("release", work.bind("released"))
        current_job().compensate("refund", work.bind("no refund", 1))
        current_job().sleep("pause", 60)
        current_job().run("ship", work.bind("no ship", 1))

    lab.start(job)
    assert list(lab.queue.steps(lab.id)) == ["pause"]
    lab.work(60)
    lab.work(60)
    steps = lab.queue.steps(lab.id)
    assert [
        (one.name, one.kind, one.state, one.result(), [error.message for error in one.errors]) for one in steps.values()
    ] == [
        ("pause", "sleep", "done", None, []),
        ("ship", "child", "failed", None, ["no ship"]),
        ("refund", "compensation", "failed", None, ["no refund"]),
        ("release", "compensation", "done", "released", []),
    ]
    assert steps["pause"].duration_s == 60
