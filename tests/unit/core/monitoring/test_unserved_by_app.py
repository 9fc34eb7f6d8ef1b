"""Which queues of an app count as unserved."""

import pytest

from callboard.core.monitoring.health import unserved_by_app


@pytest.mark.parametrize(
    ("served", "found"),
    [
        ({"default"}, {"emails": ["mail"]}),
        ({"emails"}, {"default": ["report"]}),
        ({"emails", "default"}, {}),
        ({"emails", "chosen_by_the_push"}, {}),
    ],
)
def test_unserved_queues_come_with_their_jobs(served, found):
    assert unserved_by_app({"mail": "emails", "report": None}, served) == found
