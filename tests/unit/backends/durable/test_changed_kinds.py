"""New code that uses a stored name for another kind of call."""

import asyncio
from contextlib import suppress
from itertools import permutations

import pytest
from durablekit import as_job, open_lab

import callboard
from callboard import current_job

WITH_RESULT = ("step", "run", "wait_first", "take")


@pytest.fixture
def lab():
    with open_lab() as opened:
        yield opened


def order_of(lab, verbs, *, is_async, fails=0):
    """Return a job whose call under the name "x" is the last of `verbs`."""
    child, refund = as_job(lambda: lab.do("x", fails), max_attempts=1), as_job(lambda: lab.do("refund"))
    arguments = {
        "step": [lambda: lab.do("x", fails)],
        "run": [child.bind()],
        "wait_first": [{"a": child.bind()}],
        "take": [0],
        "sleep": [0],
        "receive": [0],
        "compensate": [refund.bind()],
    }

    def plain():
        (job := current_job()).compensate("undo", refund.bind())
        with suppress(ConnectionError if verbs[-1] == "step" else callboard.JobFailed):
            getattr(job, verbs[-1])("x", *arguments[verbs[-1]])
        job.receive("go")

    async def awaiting():
        await (job := current_job()).acompensate("undo", refund.bind())
        with suppress(ConnectionError if verbs[-1] == "step" else callboard.JobFailed):
            await getattr(job, f"a{verbs[-1]}")("x", *arguments[verbs[-1]])
        await job.areceive("go")

    return awaiting if is_async else plain


def deploy(lab, old, new, **options):
    lab.start(order_of(lab, verbs := [old], **options), strict=True)
    verbs.append(new)
    lab.send("go")
    lab.work()
    return verbs


@pytest.mark.ci
@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize(
    ("old", "new", "fails"),
    [
        *((*pair, 0) for pair in permutations(WITH_RESULT, 2)),
        ("step", "run", 1),
        ("run", "step", 1),
        ("step", "sleep", 1),
    ],
)
def test_the_outcome_of_another_kind_is_refused_and_a_rollback_goes_on(lab, old, new, fails, is_async):
    verbs = deploy(lab, old, new, is_async=is_async, fails=fails)
    job, done = lab.queue.job(lab.id), ["x"] * (old != "take")
    assert (job.state, "can't share its outcome" in job.error, lab.did) == ("failed", True, done)
    verbs.pop()
    lab.queue.failed.retry(lab.id)
    assert (lab.finish(), lab.did) == (None, done)


@pytest.mark.ci
@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize(
    ("old", "new"),
    [("step", "sleep"), ("sleep", "step"), ("step", "receive"), ("receive", "take"), ("step", "compensate")],
)
def test_a_kind_that_shares_no_outcome_begins_with_a_warning(lab, old, new, is_async):
    deploy(lab, old, new, is_async=is_async)
    job = lab.queue.job(lab.id)
    assert (job.state, [one[:2] for one in job.warnings]) == ("completed", [("kind_changed", "x")])


@pytest.mark.parametrize("is_async", [False, True])
def test_the_first_call_of_a_run_is_checked_too(lab, is_async):
    verbs = ["step"]

    def plain():
        getattr(current_job(), verbs[-1])("x", *[int] * (len(verbs) == 1))
        current_job().receive("go")

    async def awaiting():
        await getattr(current_job(), f"a{verbs[-1]}")("x", *[int] * (len(verbs) == 1))
        await current_job().areceive("go")

    lab.start(awaiting if is_async else plain)
    verbs.append("take")
    lab.send("go")
    assert lab.work() == ["failed"]
    assert "has stored the step 'x', and now calls the take 'x'" in lab.queue.job(lab.id).error


@pytest.mark.parametrize("first", ["step", "child", "unpushed child"])
@pytest.mark.parametrize("fallback_fails", [False, True])
def test_a_fallback_of_another_kind_may_use_the_name_of_a_failed_call(lab, first, fallback_fails):
    def work():
        return lab.do("pay", 1 + fallback_fails - (first == "unpushed child"))

    child = as_job(work, max_attempts=1)

    def order():
        job = current_job()
        options = {"id": "refused"} if first == "unpushed child" else {}
        calls = [lambda: job.run("pay", child.bind(), **options), lambda: job.step("pay", work)]
        for call in reversed(calls) if first == "step" else calls:
            with suppress(ConnectionError, callboard.JobFailed, callboard.InvalidArgument):
                call()
        job.sleep("replay", 60)

    lab.start(order, strict=True)
    assert (lab.finish(), lab.queue.job(lab.id).warnings) == (None, ())


def test_a_step_may_have_the_name_of_a_cancelled_wait_or_of_a_choice(lab):
    async def order():
        job = current_job()
        await job.await_first("race", {"a": callboard.event("paid")})
        await job.astep("paid", int)
        with suppress(TimeoutError):
            await asyncio.wait_for(job.areceive("late"), 30)
        await job.astep("late", int)
        await job.asleep("replay", 60)

    lab.start(order, strict=True)
    lab.send("paid")
    assert (lab.finish(), lab.queue.job(lab.id).warnings) == (None, ())


def test_a_step_that_has_only_failed_its_attempt_may_become_a_child(lab):
    child, is_new = as_job(lambda: "label"), []

    def order():
        return current_job().run("x", child.bind()) if is_new else current_job().step("x", lab.do, "x", 1)

    assert lab.start(order, strict=True, retry_after=60) == ["retried"]
    is_new.append(True)
    assert (lab.finish(), lab.queue.job(lab.id).warnings) == ("label", ())
