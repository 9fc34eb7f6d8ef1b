"""The dashboard's questions in a real browser, while a colleague acts."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from browser import PHONE, browsers
from webkit import Board, served

import callboard
from callboard import testing
from callboard.config.settings import DEFAULT_STORE


@callboard.job(name="web_questions.sync", max_attempts=1)
def sync():
    raise KeyError("billing")


def keep(window, name):
    if folder := os.environ.get("CALLBOARD_LOOK"):
        window.picture(Path(folder) / f"question-{name}.png")


@pytest.mark.slow
@pytest.mark.timeout(300)  # a browser on a busy machine
def test_a_dialog_has_the_servers_question_and_its_refusal(tmp_path):
    clock = testing.FakeClock()
    with testing.as_default(queue := testing.memory_queue(clock=clock, cron=False)):
        seen = queue.push_many([sync.bind() for _ in range(3)])
        queue.push_many([sync.bind() for _ in range(4)], delay=3_600)
        testing.drain(queue)
        with served(Board(DEFAULT_STORE, name="ada").site.application(())) as url, browsers(tmp_path) as make:
            window = make()
            window.open(f"{url}queue?name=default")
            window.until(".under", "4 jobs are scheduled for later")
            window.click("button", "Purge")
            window.until("dialog", "4 of them are scheduled for later")
            keep(window, "purge")
            window.click("dialog button", "No")

            window.open(f"{url}jobs?q=state:failed+name:web_questions.sync")
            window.click("button", "Forget all 3")
            window.until("dialog", "Forget 3 jobs?")
            assert window.run("return document.querySelector('dialog [data-tone]').disabled")
            clock.advance(1)
            unseen = queue.push(sync.bind())
            queue.failed.retry(seen[0])
            testing.drain(queue)
            window.one("dialog [name=typed]").type("3")
            window.click("dialog button", "Forget")
            window.until(".task", "Forget: 2 of 3 done; 1 skipped: changed since it was shown.")
            assert {job.id for job in queue.failed.list()} == {seen[0], unseen}
            assert window.complaints() == []
            keep(window, "outcome")

            window.size(*PHONE)
            window.open(f"{url}job?id={unseen}")
            window.press(".")  # it holds the live updates
            queue.failed.forget(unseen)
            window.click("button", "Retry")
            window.until("dialog", "No job has the id")
            keep(window, "refusal")
