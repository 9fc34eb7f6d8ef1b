"""core/watching/causes.py: failed jobs by what they have in common, as the list changes."""

from __future__ import annotations

import math
import time

from callboard.core.errorrecord import encode_error
from callboard.core.records import ErrorRecord, JobRecord, JobState, Token
from callboard.core.watching.causes import Cause, Causes, cause_of, own_lines

TRACEBACK = """Traceback (most recent call last):
  File "/srv/venv/lib/python3.12/site-packages/callboard/core/defining/definition.py", line 95, in call
    return callee.target(**body.arguments)
  File "/srv/shop/mail.py", line 74, in send
    smtp(to)
  File "/usr/lib/python3.12/smtplib.py", line 255, in connect
    raise ConnectionRefusedError
ConnectionRefusedError: [Errno 111] Connection refused
"""


def failed(job_id, at_ms, message="x 1", traceback="", *, seq=1):
    error = encode_error(ErrorRecord("ValueError", message, traceback))
    return JobRecord(job_id, "shop.send", "emails", JobState.FAILED, 0, 1, 0, 1, 0, 0, at_ms, Token(1, seq), "n1", b"",
                     error)


def ids(causes):
    return [one.id for group in causes.groups(0, 1) for one in causes.of(group.cause, 1_000)]


def test_the_cause_is_the_innermost_place_of_the_app_s_own_code():
    error = ErrorRecord("ConnectionRefusedError", "[Errno 111] Connection refused", TRACEBACK)
    assert cause_of("shop.send", error) == Cause("shop.send", "ConnectionRefusedError", "mail.py, send", in_code=True)
    assert [line.strip() for line, own in own_lines(TRACEBACK) if own] == [
        'File "/srv/shop/mail.py", line 74, in send', "smtp(to)"]


def test_without_a_traceback_it_is_the_message_without_its_numbers():
    assert cause_of("a", ErrorRecord("Timeout", "ran 4 s")) == cause_of("a", ErrorRecord("Timeout", "ran 15 s"))
    assert cause_of("a", ErrorRecord("Timeout", "ran 4 s")) != cause_of("b", ErrorRecord("Timeout", "ran 4 s"))


def test_a_slice_replaces_what_was_known_of_its_time():
    causes = Causes()
    causes.see([failed("c", 30), failed("b", 20)], math.inf, last=False)
    causes.see([failed("a", 10)], 20, last=True)
    assert ids(causes) == ["c", "b", "a"]
    causes.see([failed("d", 40), failed("b", 20)], math.inf, last=False)
    assert ids(causes) == ["d", "b", "a"], "c is not on the list any more; a is older than this slice"
    causes.see([], math.inf, last=True)
    assert ids(causes) == []


def test_one_that_failed_again_is_there_once():
    causes = Causes()
    causes.see([failed("a", 10)], math.inf, last=True)
    causes.see([failed("a", 90, "another", seq=2)], math.inf, last=True)
    (group,) = causes.groups(0, 1)
    assert (group.newest.finished_ms, group.newest.token, group.cause.place) == (90, Token(1, 2), "another")
    assert (group.message, group.jobs, causes.reasons) == ("another", 1, 1)


def test_a_group_says_how_many_failed_in_each_minute_and_what_the_newest_said():
    causes = Causes()
    minutes = (90, 58, 58, 3, 1, 1, 1, 0)
    now_ms = 100 * 60_000 + 30_000
    causes.see([failed(f"j{at}", now_ms - ago * 60_000 + at, f"x {at}") for at, ago in enumerate(minutes)], math.inf,
               last=True)
    (group,) = causes.groups(now_ms, 60)
    assert (group.minutes[-4:], group.minutes[:3], sum(group.minutes)) == ((1, 0, 3, 1), (0, 2, 0), 7)
    assert (group.jobs, group.newest.id, group.message, group.oldest_ms) == (8, "j7", "x 7", now_ms - 90 * 60_000)
    assert [one.id for one in causes.of(group.cause, now_ms - 58 * 60_000 + 1)] == ["j1", "j0"]
    causes.forget(["j7", "j0", "unknown"])
    assert causes.groups(now_ms, 60)[0].newest.id == "j6"


def test_a_look_at_many_costs_no_more_than_at_few():
    """By counting: a slice within a long list moves no others."""
    causes = Causes()
    for start in range(0, 20_000, 500):
        causes.see([failed(f"j{at}", 10**9 - at, f"{'abcdefgh'[at % 8]} failed") for at in range(start, start + 500)],
                   10**9 - start + 1, last=False)
    assert (len(causes), causes.reasons) == (20_000, 8)
    began_s = time.process_time()
    for _ in range(100):
        causes.see([failed("j0", 10**9), failed("j1", 10**9 - 1)], math.inf, last=False)
        causes.groups(10**9, 60)
    assert time.process_time() - began_s < 1, "some 0.1 s"
