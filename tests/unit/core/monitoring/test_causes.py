"""core/monitoring/causes.py: failed jobs by what they have in common, as the list changes."""

from __future__ import annotations

import pytest

from callboard.core.error_record import encode_error
from callboard.core.monitoring.causes import (
    CAUSES_MAX,
    OTHERS,
    SLICES_MAX,
    Cause,
    added,
    cause_of,
    counts_of,
    fewer,
    fold_frames,
    group_of,
    slice_of,
)
from callboard.core.records import ErrorRecord, JobRecord, JobState, Token

TRACEBACK = """Traceback (most recent call last):
  File "/srv/venv/lib/python3.12/site-packages/callboard/core/definitions/definition.py", line 95, in call
    return callee.target(**body.arguments)
  File "/srv/shop/mail.py", line 74, in send
    smtp(to)
  File "/usr/lib/python3.12/smtplib.py", line 255, in connect
    raise ConnectionRefusedError
ConnectionRefusedError: [Errno 111] Connection refused
"""


def failed(job_id, at_ms, message="x 1", traceback="", *, seq=1):
    error = encode_error(ErrorRecord("ValueError", message, traceback))
    return JobRecord(
        job_id, "shop.send", "emails", JobState.FAILED, 0, 1, 0, 1, 0, 0, at_ms, Token(1, seq), "n1", b"", error
    )


def test_the_cause_is_the_innermost_place_of_the_app_s_own_code():
    error = ErrorRecord("ConnectionRefusedError", "[Errno 111] Connection refused", TRACEBACK)
    assert cause_of("shop.send", error) == Cause(
        "shop.send", "ConnectionRefusedError", "mail.py:74, send", in_code=True
    )
    assert [line.strip() for part in fold_frames(TRACEBACK) if part.is_own for line in part.text.splitlines()] == [
        'File "/srv/shop/mail.py", line 74, in send',
        "smtp(to)",
    ]


@pytest.mark.parametrize(
    "other",
    [
        r"C:\shop\.venv\Lib\site-packages\httpx\_client.py",
        r"C:\Program Files\Python312\Lib\smtplib.py",
        r"C:\uv\cpython-3.12.4-windows-x86_64-none\Lib\http\client.py",
        r"C:\miniconda3\envs\shop\Lib\smtplib.py",
        r"C:\src\callboard\core\context.py",
    ],
)
@pytest.mark.parametrize("own", [r"C:\shop\mail.py", r"C:\shop\lib\mail.py", "/srv/shop/Lib/mail.py"])
def test_windows_paths_of_libraries_are_not_the_app_s_own(own, other):
    traceback = f'  File "{own}", line 74, in send\n  File "{other}", line 255, in connect\n'
    assert [part.is_own for part in fold_frames(traceback)] == [True, False]
    assert cause_of("shop.send", ErrorRecord("OSError", "", traceback)) == Cause(
        "shop.send", "OSError", "mail.py:74, send", in_code=True
    )


def test_without_a_traceback_it_is_the_message_without_its_numbers():
    assert cause_of("a", ErrorRecord("Timeout", "ran 4 s")) == cause_of("a", ErrorRecord("Timeout", "ran 15 s"))
    assert cause_of("a", ErrorRecord("Timeout", "ran 4 s")) != cause_of("b", ErrorRecord("Timeout", "ran 4 s"))


def test_group_has_failures_per_minute_and_the_newest_message():
    now_ms = 100 * 60_000 + 30_000
    jobs = [
        failed(f"j{at}", now_ms - ago * 60_000 + at, f"x {at}") for at, ago in enumerate((90, 58, 58, 3, 1, 1, 1, 0))
    ][::-1]
    (count,) = added([counts_of(jobs[:3], now_ms), counts_of(jobs[3:], now_ms)]).values()
    group = group_of(count, jobs[0], now_ms)
    assert (group.minutes[-4:], group.minutes[:3], sum(group.minutes)) == ((1, 0, 3, 1), (0, 2, 0), 7)
    assert (group.jobs, count.newest, group.message, group.oldest_ms) == (8, "j7", "x 7", now_ms - 90 * 60_000)


def test_a_count_has_a_bounded_size_and_loses_no_job():
    jobs = [failed(f"j{at}", 10**9 - at, "often" if at % 2 else "x" + "y" * (at // 2)) for at in range(380)]
    one = slice_of((10**9, 0), [counts_of(jobs, 10**9)])
    assert (one.jobs, len(one.counts), one.counts[OTHERS].jobs) == (380, CAUSES_MAX + 1, 41)
    assert one.counts[Cause("shop.send", "ValueError", "often").key].jobs == 190
    slices = fewer(slice_of((job.finished_ms, 0), [counts_of([job], 10**9)]) for job in jobs)
    assert (len(slices), sum(one.jobs for one in slices)) == (SLICES_MAX, 380)
    assert [one.top for one in slices] == sorted((one.top for one in slices), reverse=True)
