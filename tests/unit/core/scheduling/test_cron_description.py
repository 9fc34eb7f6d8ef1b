"""core/scheduling/cron_description.py: cron expressions in plain words."""

from __future__ import annotations

import pytest

from callboard.core.scheduling.cron import parse
from callboard.core.scheduling.cron_description import in_words


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("* * * * *", "Every minute"),
        ("*/20 * * * *", "Every 20 minutes"),
        ("*/1 * * * *", "Every minute"),
        ("*/45 * * * *", "Each hour at :00 and :45"),
        ("*/20,7 * * * *", "Each hour at :00, :07, :20 and :40"),
        ("*/7 * * * *", "*/7 * * * *"),
        ("*/20,1-3 * * * *", "*/20,1-3 * * * *"),
        ("15 */1 * * *", "Each hour at :15"),
        ("0 */9 * * *", "At 00:00, 09:00 and 18:00"),
        ("0 */12,5 * * *", "At 00:00, 05:00 and 12:00"),
        ("0 0 */2 * *", "0 0 */2 * *"),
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
    ],
)
def test_cron_expression_is_described_in_words(line, words):
    assert in_words(parse(line, "UTC").line) == words
