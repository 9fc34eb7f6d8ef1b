"""A provider's status and headers decide when its error is retried."""

from __future__ import annotations

import pytest

from callboard.core.durable.step_policy import policy_from
from callboard.core.execution.retry_advice import attach_advice

BACKOFF_S = 0.25
DATE = "Thu, 01 Jan 1970 00:02:00 GMT"


def advised(status, headers=None):
    error = RuntimeError()
    error.status_code, error.headers = status, headers
    attach_advice(error, now_s=20.0)
    return error


@pytest.mark.parametrize(
    ("error", "pause_s"),
    [
        (advised(429, {"retry-after": "120"}), 120),
        (advised(503, {"retry-after-ms": "1500", "retry-after": "2"}), 1.5),
        (advised(429, {"retry-after": DATE}), 100),
        (advised(429, {"retry-after": "1e99"}), 86_400),
        (advised(429, {"retry-after": DATE, "date": "Thu, 01 Jan 1970 00:01:00 GMT"}), 60),
        *((advised(429, {"retry-after": value}), BACKOFF_S) for value in ("soon", "-1", "nan", "0", "0.1", "")),
        *((advised(status), BACKOFF_S) for status in (None, 401, 408, 409, 429, 500)),
        *((advised(status), None) for status in (400, 404, 413, 422)),
        (advised(400, {"x-should-retry": "true"}), BACKOFF_S),
        (ExceptionGroup("", [advised(400), advised(404)]), None),
        (ExceptionGroup("", [advised(400), advised(503)]), BACKOFF_S),
        (ExceptionGroup("", [advised(400), advised(429, {"retry-after": "9"})]), 9),
    ],
)
def test_pause_follows_the_advice(error, pause_s):
    assert policy_from({"retry_after": lambda _: BACKOFF_S}).pause_s(error, 1, 0.0) == pause_s
