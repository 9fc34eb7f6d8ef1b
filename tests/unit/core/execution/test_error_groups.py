"""Several errors at once: the one that decides."""

from __future__ import annotations

from datetime import timedelta

import pytest

from callboard.core.errors import PermanentError, RetryLater, Snooze, TimeLimitExceeded
from callboard.core.execution.error_groups import PARTS_MAX, decisive, parts_of

PLAIN, FINAL, LATE, LIMIT, NAP = ValueError("a"), PermanentError("b"), RetryLater(5), TimeLimitExceeded(), Snooze(3)
PERMANENT = (PermanentError, LookupError)


@pytest.mark.parametrize(
    ("errors", "decides"),
    [
        ([NAP], NAP),
        ([NAP, PLAIN], PLAIN),
        ([PLAIN, LATE], LATE),
        ([LATE, LIMIT], LIMIT),
        ([LIMIT, FINAL, LATE], FINAL),
        ([PLAIN, KeyError("c")], KeyError),
        ([Snooze(timedelta(seconds=9)), NAP, Snooze("soon")], timedelta(seconds=9)),
    ],
)
def test_the_most_serious_error_decides(errors, decides):
    for group in (ExceptionGroup("tasks", errors), ExceptionGroup("tasks", [ExceptionGroup("inner", errors)])):
        found = decisive(group, PERMANENT)
        assert found is decides or type(found) is decides or found.after == decides


def test_a_group_may_be_permanent_itself():
    group = ExceptionGroup("tasks", [PLAIN])
    assert decisive(group, (ExceptionGroup,)) is group


def test_an_error_alone_decides():
    assert decisive(PLAIN, PERMANENT) is PLAIN


def test_deep_or_wide_group_is_inspected_up_to_a_limit():
    deep = PLAIN
    for _ in range(5_000):
        deep = ExceptionGroup("deeper", [deep])
    assert parts_of(deep) == [PLAIN]
    assert len(parts_of(ExceptionGroup("wide", [ValueError(n) for n in range(500)]))) == PARTS_MAX
