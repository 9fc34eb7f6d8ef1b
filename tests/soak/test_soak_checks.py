"""The soak test's verdicts."""

import pytest
from soak_checks import Sample, growth_errors, ledger_errors


@pytest.mark.parametrize(
    ("lines", "errors"),
    [
        (["tick 1", "pay 1", "pay 1"], []),
        (["tick 1"], ["missing effect: pay 1"]),
        (["tick 1", "pay 1", "refund 1"], ["unexpected effect: refund 1"]),
        (["tick 1", *["pay 1"] * 3], ["2 effects were repeated; the kills explain at most 1"]),
        (["pay 1"], ["the cron job never ran"]),
    ],
)
def test_ledger_must_have_exactly_the_expected_effects(lines, errors):
    assert ledger_errors(lines, {"pay 1"}, repeats_max=1) == errors


def test_growth_in_the_first_half_passes():
    assert growth_errors([Sample(minute, 50 + min(minute, 30), 1 + min(minute, 30)) for minute in range(60)]) == []


def test_steady_growth_fails():
    assert growth_errors([Sample(minute, 50 + 0.3 * minute, 1 + minute) for minute in range(60)]) == [
        "the leader's memory grows by 0.30 MB a minute",
        "the store grew from 38.00 to 53.00 MB",
    ]
