"""core/scheduling/cron_description.py: cron lines as a person says them."""

from __future__ import annotations

import pytest

from callboard.core.scheduling.cron import parse
from callboard.core.scheduling.cron_description import in_words


@pytest.mark.parametrize(("line", "words"), [
    ("* * * * *", "Every minute"),
    ("*/20 * * * *", "Every 20 minutes"),
    ("5 * * * *", "Each hour at :05"),
    ("0 */6 * * *", "Every 6 hours"),
    ("30 2 * * *", "At 02:30"),
    ("@daily", "At 00:00"),
    ("5 1,7,13,19 * * *", "At 01:05, 07:05, 13:05 and 19:05"),
    ("0 8 * * MON", "At 08:00, on Monday"),
    ("0 9 * * MON-FRI", "At 09:00, Monday to Friday"),
    ("0 9 1,22 * *", "At 09:00, on the 1st and 22nd"),
    ("0 0 L * *", "At 00:00, on the last day of the month"),
    ("15 10 1 JAN FRI", "At 10:15, on the 1st or Friday, in January"),
    ("0 9 * * MON#2", "0 9 * * MON#2"),
    ("1-5 * * * *", "1-5 * * * *"),
])
def test_what_a_line_says(line, words):
    assert in_words(parse(line, "UTC").line) == words
