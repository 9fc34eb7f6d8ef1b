"""Cron expressions on a job: those that the decorator accepts, and the entries that they become."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

import pytest

import callboard
from callboard import Cron
from callboard.core.checks import DELAY_MAX_S
from callboard.core.definitions.job_spec import CronEntry
from callboard.core.errors import InvalidArgument, InvalidJob, InvalidSchedule
from callboard.core.scheduling.job_cron import entries_of, program_of


def entries(name: str, cron: Any, version: str | None = None) -> tuple[CronEntry, ...]:
    def target(days: int = 1) -> None:
        """Never run."""

    return callboard.job(name=name, version=version, cron=cron)(target).definition.spec().cron


def test_a_line_is_in_utc_and_fires_once_however_late():
    assert entries("cron_plain", "0  9 * * MON") == (
        CronEntry("cron_plain@0_9_any_any_MON", "0 9 * * MON", "UTC", "once", DELAY_MAX_S),
    )
    assert entries("cron_tabs", "0\t9 * *\tMON")[0][:2] == ("cron_tabs@0_9_any_any_MON", "0 9 * * MON")
    assert entries("cron_versioned", "@daily", "2")[0].name == "cron_versioned@daily", "a newer version replaces it"


@pytest.mark.parametrize("line", ["0 22-2/0 * * *", "0 22-2/00 * * *", "0 0 * NOV-FEB/00 *", "0 0 * * FRI-MON/00"])
def test_a_wrapping_range_with_a_zero_step_is_invalid(line):
    with pytest.raises(InvalidSchedule, match="can't be read"):
        Cron(line)


def test_a_cron_says_more_and_several_may_stand_there():
    several = ["@hourly", Cron("0 9 * * *", timezone="Asia/Tokyo", missed="once", window=timedelta(hours=1))]
    assert [entry[1:] for entry in entries("cron_several", several)] == [
        ("0 * * * *", "UTC", "once", DELAY_MAX_S),
        ("0 9 * * *", "Asia/Tokyo", "once", 3_600.0),
    ]


@pytest.mark.parametrize(
    ("cron", "error", "says"),
    [
        ("0 9 * *", InvalidSchedule, "needs five"),
        (["@daily", "@daily"], InvalidSchedule, "twice"),
        (9, InvalidArgument, "a cron expression"),
        ([], InvalidSchedule, "no cron expression"),
        ("*/90 * * * *", InvalidSchedule, "would fire once each hour"),
    ],
)
def test_invalid_expression_is_refused_at_definition(cron: Any, error: type, says: str):
    with pytest.raises(error, match=says):
        entries("cron_wrong", cron)


@pytest.mark.parametrize(
    "given", [{"timezone": "Europe/Berlinn"}, {"missed": "twice"}, {"window": 0}, {"line": "0 0 30 2 *"}], ids=str
)
def test_a_cron_checks_its_values(given: dict[str, Any]):
    with pytest.raises(callboard.UsageError):
        Cron(**{"line": "@daily", **given})


def test_a_job_that_needs_arguments_has_no_line():
    with pytest.raises(InvalidJob, match="without arguments"):
        callboard.job(name="cron_needy", cron="@daily")(lambda days: None)  # noqa: ARG005 - never run


def test_an_app_has_one_name_in_all_its_releases():
    assert program_of(["shop.mail", "shop.jobs"]) == program_of(["shop.jobs", "shop.mail"]) == "app:shop.jobs+shop.mail"
    assert program_of(["/srv/releases/17/jobs.py"]) == program_of(["/srv/releases/18/jobs.py"]) == "app:jobs"
    assert len(program_of(["a b.py"])) == len(program_of([f"package.module{n}" for n in range(99)])) == 68


@pytest.mark.parametrize(
    "line",
    [
        "CRON_TZ=Europe/Berlin 0 6 * * *",
        "TZ=Europe/Berlin\t0 6 * * *",
        ' CRON_TZ = "Europe/Berlin"\r\n0 6 * * *\n',
        Cron("CRON_TZ=Europe/Berlin 0 6 * * *", timezone="Europe/Berlin"),
    ],
)
def test_an_expression_may_begin_with_its_zone(line):
    (entry,) = entries_of("zoned", line, "Asia/Tokyo")
    assert entry[:3] == ("zoned@0_6_any_any_any", "0 6 * * *", "Europe/Berlin")


@pytest.mark.parametrize(
    ("line", "timezone", "says"),
    [
        ("CRON_TZ=Europe/Berlin 0 6 * * *", "UTC", "another time zone"),
        ("CRON_TZ=Europe/Berlinn 0 6 * * *", None, "did you mean 'Europe/Berlin'"),
        ("CRON_TZ=Europe/Berlin", None, "needs five"),
    ],
)
def test_a_wrong_zone_in_an_expression_is_refused(line, timezone, says):
    with pytest.raises(InvalidSchedule, match=says):
        Cron(line, timezone=timezone) if timezone else Cron(line)
