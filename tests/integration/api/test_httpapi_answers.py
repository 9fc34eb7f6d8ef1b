"""A link or a token answers the job that it covers, and a link's page says whether the answer is awaited."""

from __future__ import annotations

import pytest
from apikit import api_key, bearer, http, make_api, queue

import callboard
from callboard import testing

__all__ = ["api_key", "http", "make_api", "queue"]


@callboard.job(name="answers.sign")
def sign():
    return callboard.current_job().receive("ok")


@callboard.job(name="answers.give_up")
def give_up():
    job = callboard.current_job()
    job.wait_first("ask", {"ok": callboard.event("ok")}, timeout=60)
    job.receive("other")


@pytest.mark.ci
@pytest.mark.parametrize("grant", ["link", "token"])
def test_grant_for_one_job_leaves_its_siblings_waiting(http, queue, grant):
    queue.push(callboard.Workflow("w").add("sign", [sign.bind(), sign.bind()]), id="f")
    for number, answer in enumerate(("yes", "no")):
        testing.drain(queue)
        if grant == "link":
            link = queue.link(f"f~sign~{number}", read=False, send="ok")
            assert "The first answer holds" in http.get(link).text
            assert f"recorded: {answer}" in http.post(link, data={"answer": answer}).text
        else:
            http.post(
                f"/v1/jobs/f~sign~{number}/events/ok", json=answer == "yes", headers=bearer(jobs=["answers.sign"])
            )
    testing.drain(queue)
    assert queue.result("f", 0, step="sign") == [True, False]


@pytest.mark.parametrize("has_woken", [False, True])
def test_page_says_that_wait_first_has_timed_out(http, queue, has_woken):
    link = queue.link(queue.push(give_up.bind()), read=False, send="ok")
    testing.drain(queue)
    assert "The first answer holds" in http.get(link).text
    queue.store.clock.advance(61)
    if has_woken:
        testing.drain(queue)
    assert "Nothing waits" in http.get(link).text
    assert "Nothing waits" in http.post(link, data={"answer": "yes"}).text
