"""The rate of completed jobs on the overview."""

from types import SimpleNamespace

import pytest

from callboard.core.monitoring.minutes import History, MinuteEntry, leaders_report
from callboard.web.upcoming import rate_text


@pytest.mark.parametrize(("minutes", "rate"), [(3, "144"), (60, "86")])
def test_minutes_before_the_first_node_do_not_count(minutes, rate):
    entries = [MinuteEntry(60 - ago, "", leaders_report([], {}, 0)) for ago in range(minutes)]
    assert rate_text(SimpleNamespace(history=History(entries, 1, 60)), [0] * 57 + [144] * 3) == rate
