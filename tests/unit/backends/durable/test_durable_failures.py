"""Which failures of steps a job's history keeps, and steps with attempts of their own."""

from __future__ import annotations

import asyncio
import dataclasses
import json
import subprocess
import time
import urllib.error
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import date, datetime, timedelta
from decimal import Decimal
from http import HTTPStatus

import httpx
import pydantic
import pytest
from durablekit import open_lab

import callboard
from callboard import current_job
from callboard.backends.durable.error_encoding import encode_failure
from callboard.backends.durable.step_failures import decode_failure
from callboard.core.codec import encode


@pytest.fixture
def lab():
    with open_lab() as opened:
        yield opened


def test_a_fallback_stays_taken_when_a_later_step_fails_within_the_handler(lab):
    def pay():
        job = current_job()
        try:
            job.step("card", lab.do, "card", 1)
        except ConnectionError:
            job.step("invoice", lab.do, "invoice")
            job.step("mail", lab.do, "mail", 1)

    assert lab.start(pay) == ["retried", "completed"]
    assert lab.did == ["card", "invoice", "mail", "mail"]


@pytest.mark.parametrize("ends", ["raise", "from", "other", "snooze"])
def test_a_failure_that_ends_the_attempt_is_tried_again(lab, ends):
    def pay():
        job = current_job()
        try:
            return job.step("card", lab.do, "card", 1)
        except ConnectionError as error:
            if ends in ("other", "snooze"):
                raise (ValueError if ends == "other" else callboard.Snooze(0)) from None
            job.step("log", lab.do, "log")
            job.sleep("nap", 5)
            if ends == "from":
                raise ValueError from error
            raise

    lab.start(pay)
    assert lab.finish() == "card"


def test_no_fallback_runs_for_a_step_that_was_done_and_can_not_be_stored(lab):
    def pay():
        try:
            current_job().step("card", object)
        except ValueError:
            current_job().step("invoice", lab.do, "invoice")

    assert (lab.start(pay), lab.did) == (["failed"], [])


def test_the_error_of_a_job_names_the_step_that_was_not_tried_again(lab):
    def batch():
        with suppress(ConnectionError):
            current_job().step("a", lab.do, "a", 1)
        current_job().step("b", lab.do, "b")
        raise ValueError

    lab.start(batch)
    assert "step 'a' was not tried again" in lab.queue.failed.list()[0].traceback


@pytest.mark.parametrize("pause_s", [None, 60])
def test_a_loop_of_retries_goes_the_same_way_in_each_run(lab, pause_s):
    def pay():
        job = current_job()
        for number in range(5):
            with suppress(ConnectionError):
                job.step("card", lab.do, "card", 2)
                break
            if pause_s:
                job.sleep(f"pause {number}", pause_s)
        job.sleep("nap", 5)
        return number

    lab.start(pay)
    assert (lab.finish(), lab.did) == (2, ["card"] * 3)


@pytest.mark.parametrize("fallback", [False, True])
def test_loop_that_gives_up_restarts_unless_a_fallback_has_run(lab, fallback):
    def pay():
        job = current_job()
        for number in range(2):
            with suppress(ConnectionError):
                return job.step("card", lab.do, "card", 2)
            job.sleep(f"pause {number}", 60)
        if fallback and job.attempt != 2:
            job.step("invoice", lab.do, "invoice")
        if job.attempt < 3:
            raise ValueError("gave up")
        return "invoice"

    lab.start(pay)
    assert lab.finish() == ("invoice" if fallback else "card")


def test_a_wait_in_a_thread_of_a_step_is_refused_too(lab):
    def charge():
        with ThreadPoolExecutor(1) as pool:
            pool.submit(current_job().sleep, "settle", 5).result()

    assert lab.start(lambda: current_job().step("charge", charge)) == ["failed"]
    assert "within the step 'charge'" in lab.queue.job(lab.id).error


@pytest.mark.parametrize("beside", ["threads", "gather", "tasks"])
def test_failures_that_the_job_never_saw_cost_one_attempt_together(lab, beside):
    def threads():
        with ThreadPoolExecutor(1) as pool:
            futures = [pool.submit(current_job().step, name, lab.do, name, 1) for name in "abcd"]
        return [future.result() for future in futures]

    async def tasks():
        job = current_job()
        each = [asyncio.create_task(job.astep(name, lab.do, name, 1)) for name in "abcd"]
        if beside == "gather":
            return await asyncio.gather(*each)
        await asyncio.wait(each)
        await job.astep("other", int)
        return [await task for task in each]

    assert lab.start(threads if beside == "threads" else tasks) == ["retried", "completed"]


@dataclasses.dataclass(frozen=True)
class Declined(Exception):
    """An error whose constructor does not take its args."""

    status: HTTPStatus
    amount: Decimal

    def __str__(self):
        return f"{self.amount} declined"


def rebuilt(error):
    return decode_failure("step", encode_failure(error))


@pytest.mark.parametrize(
    ("error", "fields"),
    [
        (KeyError("a"), ["args"]),
        (FileNotFoundError(2, "gone", "/x"), ["errno", "filename"]),
        (json.JSONDecodeError("bad", "{", 1), ["pos"]),
        (subprocess.CalledProcessError(3, ("a", "b")), ["returncode", "cmd"]),
        (UnicodeDecodeError("utf-8", b"\xff", 0, 1, "bad"), ["start"]),
        (ValueError(object()), []),
        (Declined(status=HTTPStatus.GONE, amount=Decimal("9.90")), ["status", "amount"]),
        (urllib.error.HTTPError("http://x", 404, "no", {}, None), ["code"]),
        (callboard.JobFailed("no", "id", kind="K", traceback="t"), ["job", "kind", "traceback"]),
    ],
    ids=lambda one: type(one).__name__,
)
def test_an_error_comes_back_with_its_class_text_and_fields(error, fields):
    again = rebuilt(error)
    assert isinstance(again, type(error))
    assert [str(again), *(getattr(again, name) for name in fields)] == [
        str(error),
        *(getattr(error, name) for name in fields),
    ]


def test_a_response_keeps_its_status_and_headers_and_no_secret():
    request = httpx.Request("GET", "http://x", headers={"Authorization": "Bearer hunter2"})
    error = httpx.HTTPStatusError("no", request=request, response=httpx.Response(429, headers={"Retry-After": "7"}))
    response = rebuilt(error).response
    assert (response.status_code, response.headers["Retry-After"]) == (429, "7")
    assert b"hunter2" not in encode_failure(error)
    with pytest.raises(callboard.PermanentError, match="its Response has only plain fields"):
        response.json()


def test_groups_large_errors_and_those_of_pydantic_come_back():
    assert rebuilt(ExceptionGroup("two", [KeyError(1), OSError()])).subgroup(KeyError).exceptions[0].args == (1,)
    assert str(rebuilt(ValueError("x" * 1_000_000))) == "x" * 2_000
    with pytest.raises(pydantic.ValidationError) as raised:
        pydantic.TypeAdapter(int).validate_python("x")
    assert isinstance(rebuilt(raised.value), pydantic.ValidationError)


def test_a_stored_name_imports_nothing_and_makes_only_exceptions():
    names = ["antigravity:Error", "subprocess:Popen", "builtins:SystemExit", "builtins:KeyError"]
    assert type(decode_failure("a", encode([names, "'x'", ["x"], {}, None]))).__bases__ == (KeyError,)
    with pytest.raises(callboard.PermanentError, match="can't be raised again"):
        decode_failure("a", encode([names[:3], "", [], {}, None]))


def test_a_class_of_the_jobs_own_function_is_caught_again(lab):
    def pay():
        class Local(Exception):
            pass

        def card():
            raise Local(lab.do("card"))

        with suppress(Local):
            current_job().step("card", card)
        current_job().sleep("nap", 5)

    lab.start(pay)
    assert (lab.finish(), lab.did) == (None, ["card"])


@pytest.mark.parametrize("make", [uuid.uuid4, datetime.now, date.today, lambda: {"a": [uuid.uuid4(), timedelta(1)]}])
def test_steps_may_return_ids_and_times(lab, make):
    def keep():
        lab.did.append(current_job().step("value", lambda: lab.do(make())))
        current_job().sleep("nap", 5)

    lab.start(keep)
    lab.finish()
    assert lab.did == lab.did[:1] * 3


@pytest.mark.parametrize("is_async", [False, True])
def test_a_wait_within_a_step_is_refused_and_no_fallback_runs(lab, is_async):
    async def pay():
        job = current_job()
        try:
            await job.astep("charge", job.asleep if is_async else job.sleep, "settle", 5)
        except callboard.QueueError:
            await job.astep("invoice", lab.do, "invoice")

    assert (lab.start(pay), lab.did) == (["failed"], [])
    assert "'settle' would wait within the step 'charge'" in lab.queue.job(lab.id).error


# @callboard.step


def calling(function, *args, is_async):
    def plain():
        return current_job().step("charge", function, *args)

    async def awaiting():
        return await current_job().astep("charge", function, *args)

    return awaiting if is_async else plain


@pytest.mark.parametrize("is_async", [False, True])
def test_a_step_backs_off_without_a_slot_and_a_retry_gives_it_new_attempts(lab, is_async):
    charge = callboard.step(lab.do, max_attempts=3, retry_after=callboard.Backoff(10, factor=2))
    assert lab.start(calling(charge, "charge", 4, is_async=is_async)) == ["asleep"]
    assert [lab.work(after_s) for after_s in (9, 1, 19, 1)] == [[], ["asleep"], [], ["failed"]]
    assert "step 'charge' failed after 3 attempts: ConnectionError" in lab.queue.job(lab.id).error
    lab.queue.failed.retry(lab.id)
    assert (lab.finish(), len(lab.did)) == ("charge", 5)


@pytest.mark.parametrize("is_async", [False, True])
def test_a_short_pause_is_made_in_place_and_inner_steps_are_not_repeated(lab, is_async):
    @callboard.step(retry_after=0.01)
    def outer():
        return current_job().step("a", lab.do, "a") + current_job().step("b", lab.do, "b", 2)

    assert (lab.start(calling(outer, is_async=is_async)), lab.did) == (["completed"], ["a", "b", "b", "b"])


def test_a_permanent_failure_is_raised_again_in_each_later_run(lab):
    def pay():
        try:
            current_job().step("card", callboard.step(lab.do, permanent=OSError), "card", 1)
        except callboard.StepFailed as failed:
            lab.did.append((failed.kind, "in do" in failed.traceback))
        lab.do("hiccup", 1)

    lab.start(pay)
    assert lab.did == ["card", *[("ConnectionError", True), "hiccup"] * 2]


@pytest.mark.parametrize("is_async", [False, True])
def test_a_step_has_its_own_timeout(lab, is_async):
    slow = callboard.step(asyncio.sleep if is_async else time.sleep, timeout=0.02, retry_after=0, max_attempts=2)
    assert lab.start(calling(slow, 3, is_async=is_async)) == ["failed"]
    assert "after 2 attempts: Timeout" in lab.queue.job(lab.id).error


def test_wrong_options_of_a_step_are_refused():
    with pytest.raises(callboard.UnknownOption, match="max_attempts"):
        callboard.step(max_attempt=3)
    with pytest.raises(callboard.InvalidArgument, match="decorates a function"):
        callboard.step("charge")


def test_attempts_count_from_the_last_wait(lab):
    def subscription():
        for month in range(6):
            current_job().step(f"bill {month}", lab.do, month, 2 if month < 5 else 99)
            current_job().sleep(f"month {month}", 60)

    lab.start(subscription)
    for tried in (3, 6):
        with pytest.raises(callboard.JobFailed):
            lab.finish()
        assert lab.did.count(5) == tried
        lab.queue.failed.retry(lab.id)


def test_a_job_that_names_its_waits_by_its_attempt_runs_out_of_attempts(lab):
    def stubborn():
        current_job().sleep(f"nap {current_job().attempt}", 0)
        raise ValueError

    assert lab.start(stubborn) == ["retried", "retried", "failed"]
