"""A replay keeps the pieces outside steps in their place between those of steps."""

from __future__ import annotations

import asyncio

import pytest
from durablekit import open_lab

import callboard
from callboard import Job, current_job, testing
from callboard.backends.durable.job_steps import steps_of_run
from callboard.core.durable import streams


@pytest.fixture
def lab():
    with open_lab() as opened:
        yield opened


def final(lab):
    """Return what a reader ends with, and the job's warnings."""
    lab.finish()
    pieces = []
    for piece in lab.queue.stream(lab.id):
        pieces = [one for one in pieces if one.step != piece.step] if piece.rollback else [*pieces, piece]
    return [piece.value for piece in pieces], [one.code for one in lab.queue.job(lab.id).warnings]


def chapters():
    job = current_job()
    for number in range(3):
        job.emit("heading")
        job.step(f"text {number}", job.emit, number)
        job.emit("end")
        job.sleep(f"nap {number}", 5)


async def async_chapters():
    job = current_job()
    for number in range(3):
        await job.aemit("heading")
        await job.astep(f"text {number}", job.aemit, number)
        await job.aemit("end")
        await job.asleep(f"nap {number}", 5)


CHAPTERS = [value for number in range(3) for value in ("heading", number, "end")]


@pytest.mark.parametrize("function", [chapters, async_chapters])
def test_repeated_pieces_are_neither_moved_nor_sent_again(lab, function):
    lab.start(function)
    assert final(lab) == (CHAPTERS, [])
    assert len(list(lab.queue.stream(lab.id))) == len(CHAPTERS)


@pytest.mark.parametrize("fits", [True, False])
def test_pieces_from_the_end_of_an_earlier_run_are_removed(lab, monkeypatch, fits):
    def work():
        try:
            chapters()
        finally:
            current_job().emit("bye")

    monkeypatch.setattr(streams, "REWRITE_MAX_BYTES", 1000 * fits)
    lab.start(work)
    if fits:
        assert final(lab) == ([*CHAPTERS, "bye"], [])
    else:
        with pytest.raises(callboard.JobFailed, match="emit them in a step"):
            final(lab)


def test_retry_drops_the_failed_step_and_its_notice_and_keeps_the_order(lab):
    def work():
        job = current_job()
        job.emit("heading")
        job.step("one", job.emit, "one")
        try:
            job.step("two", lambda: (job.emit("two"), lab.do("two", 1)))
        except ConnectionError:
            job.emit("retrying")
            raise
        job.sleep("nap", 5)

    lab.start(work)
    assert final(lab) == (["heading", "one", "two"], [])


def test_other_value_before_a_finished_step_is_refused(lab):
    def work():
        job = current_job()
        job.emit(job.attempt)
        job.step("text", job.emit, "text")
        lab.do("hiccup", 1)

    assert lab.start(work) == ["retried", "failed"]
    assert "job.emit" in lab.queue.job(lab.id).error


def test_failed_hook_of_a_strict_job_may_emit(lab):
    class Article(Job):
        max_attempts = 1

        def handle(self):
            chapters()
            raise ValueError

        def failed(self, _error):
            current_job().emit("sorry")

    lab.queue.push(Article())
    assert [run.error for run in testing.drain(lab.queue, delayed=True).failed_hooks] == [None]


def test_finished_step_can_be_retracted(lab):
    def work():
        chapters()
        steps_of_run(current_job()).stream.retract("text 1")

    lab.start(work)
    assert final(lab) == ([value for value in CHAPTERS if value != 1], [])


@pytest.mark.parametrize(
    ("source", "expected"), [("step", (["a", "b"], ["stream_not_replayed"])), ("job", (["token", "a", "b"], []))]
)
def test_pieces_beside_a_step_are_reported_if_the_replay_lacks_them(lab, source, expected):
    async def work():
        job, has_begun, is_emitted = current_job(), asyncio.Event(), asyncio.Event()

        async def forward():
            await has_begun.wait()
            await job.aemit("token")
            is_emitted.set()

        async def write():
            has_begun.set()
            await is_emitted.wait()

        task = asyncio.create_task(forward())
        await job.astep("write", write)
        if source == "job":
            has_begun.set()
            await task
        task.cancel()
        await job.asleep("nap", 5)
        for piece in "ab":
            await job.aemit(piece)

    lab.start(work, strict=True)
    assert final(lab) == expected
