"""Cron entries: a tick is fired by compare-and-set, atomically with its job."""

from __future__ import annotations

from dataclasses import replace

import pytest
from kit import fire_tick
from postgresqlkit import edit
from storekit import Rig, job

from callboard.core.codec import decode, encode
from callboard.core.errors import Conflict, QueueFull
from callboard.core.kv import compare_and_set
from callboard.core.kv.values import ByIds, Change
from callboard.core.records import Backoff, JobState, NewJob, ScheduleRow, Tick
from callboard.core.scheduling.cron_format import CRON, entry_put
from callboard.core.scheduling.cron_reads import read_schedules
from callboard.core.scheduling.cron_ticks import fire_ticks
from callboard.core.scheduling.job_cron import entry_name
from callboard.core.scheduling.stored_cron import put_schedule, remove_schedule, set_schedule_paused, sync_schedules

TEMPLATE = NewJob(
    "nightly",
    "app.report",
    "q",
    b"\x80",
    priority=3,
    max_attempts=2,
    timeout_s=1.5,
    backoff=Backoff(2.0),
    unique="report",
    has_failed_hook=True,
)
ROW = ScheduleRow("nightly", "0 3 * * *", "Europe/Berlin", "once", 3_600.0, TEMPLATE, 1_000)


def last_tick(rig: Rig, name: str = "nightly") -> int:
    """Return the schedule's last tick."""
    (row,) = [row for row in read_schedules(rig.store) if row.name == name]
    return row.last_tick_ms


def test_an_entry_comes_back_whole(rig: Rig):
    assert read_schedules(rig.store) == ()
    put_schedule(rig.store, ROW)
    put_schedule(rig.store, ROW._replace(name="other"))
    assert set(read_schedules(rig.store)) == {ROW, ROW._replace(name="other")}
    assert remove_schedule(rig.store, "other") is True
    assert remove_schedule(rig.store, "other") is False
    assert read_schedules(rig.store) == (ROW,)


def test_an_unchanged_entry_keeps_its_last_tick(rig: Rig):
    put_schedule(rig.store, ROW)
    fire_tick(rig.store, rig.epoch, "nightly", 1_000, 2_000, [])
    put_schedule(rig.store, ROW)
    assert last_tick(rig) == 2_000


def test_unreadable_entry_is_reported_and_hides_no_other(rig: Rig):
    newer = ROW._replace(name="newer", job=replace(TEMPLATE, unique_until=99))  # as a later version may write it
    put_schedule(rig.store, newer)
    put_schedule(rig.store, ROW)
    rows = {row.name: row for row in read_schedules(rig.store)}
    assert rows["nightly"] == ROW
    assert "99" in rows["newer"].unreadable or rows["newer"] == newer
    put_schedule(rig.store, ROW._replace(name="newer"))
    assert set(read_schedules(rig.store)) == {ROW, ROW._replace(name="newer")}


@pytest.mark.parametrize(
    "change",
    [
        {"missed": "all"},
        {"window_s": 1.0},
        {"program": "shop"},
        {"job": replace(TEMPLATE, body=b"\xc0")},
        {"job": replace(TEMPLATE, priority=1)},
    ],
    ids="-".join,
)
def test_a_change_beside_its_cron_expression_loses_no_tick(rig: Rig, change: dict[str, object]):
    put_schedule(rig.store, ROW)
    changed = ROW._replace(**change)
    put_schedule(rig.store, changed._replace(last_tick_ms=5_000))
    assert read_schedules(rig.store) == (changed,), "what came due before goes on being due"


@pytest.mark.parametrize("change", [{"cron": "0 4 * * *"}, {"timezone": "UTC"}], ids=str)
def test_an_entry_with_another_expression_starts_from_the_new_ones_tick(rig: Rig, change: dict[str, object]):
    put_schedule(rig.store, ROW)
    fire_tick(rig.store, rig.epoch, "nightly", 1_000, 2_000, [])
    changed = ROW._replace(last_tick_ms=5_000, **change)
    put_schedule(rig.store, changed)
    assert read_schedules(rig.store) == (changed,)


def test_entries_are_read_by_name(rig: Rig):
    rows = [ROW._replace(name=name) for name in ("a", "b", "c")]
    for row in rows:
        put_schedule(rig.store, row)
    assert read_schedules(rig.store, ["c", "none", "a"]) == (rows[0], rows[2])
    assert read_schedules(rig.store, []) == ()


def test_the_newest_tick_that_fired_is_known_whatever_is_decided_later(rig: Rig):
    put_schedule(rig.store, ROW)
    assert read_schedules(rig.store)[0].fired_ms is None
    fire_tick(rig.store, rig.epoch, "nightly", 1_000, 60_000, [job("tick")])
    fire_tick(rig.store, rig.epoch, "nightly", 60_000, 120_000, [])
    (row,) = read_schedules(rig.store)
    assert (row.last_tick_ms, row.fired_ms) == (120_000, 60_000)
    put_schedule(rig.store, ROW._replace(cron="0 5 * * *", last_tick_ms=180_000))
    (row,) = read_schedules(rig.store)
    assert (row.last_tick_ms, row.fired_ms) == (180_000, 60_000)
    remove_schedule(rig.store, "nightly")
    put_schedule(rig.store, ROW)
    assert read_schedules(rig.store) == (ROW,), "another life has fired nothing"


def of(program: str, *names: str, last_tick_ms: int = 1_000) -> list[ScheduleRow]:
    return [ROW._replace(name=name, program=program, last_tick_ms=last_tick_ms) for name in names]


@pytest.mark.commit("sealed")
def test_a_sync_removes_what_its_program_names_no_more_and_nothing_else(rig: Rig):
    put_schedule(rig.store, ROW)
    assert sync_schedules(rig.store, "mail", of("mail", "m")) == ()
    assert sync_schedules(rig.store, "shop", of("shop", "a", "b", "c")) == ()
    assert sync_schedules(rig.store, "shop", of("shop", "b", "d", last_tick_ms=5_000)) == ("a", "c")
    assert read_schedules(rig.store) == (*of("shop", "b"), *of("shop", "d", last_tick_ms=5_000), *of("mail", "m"), ROW)
    assert fire_tick(rig.store, rig.epoch, "a", 1_000, 2_000, [job("tick")]) is False
    assert sync_schedules(rig.store, "shop", []) == ("b", "d")
    assert read_schedules(rig.store) == (*of("mail", "m"), ROW)


def test_an_entry_is_whose_it_was_written_for_last(rig: Rig):
    put_schedule(rig.store, ROW)
    sync_schedules(rig.store, "shop", [ROW._replace(program="shop")])
    assert sync_schedules(rig.store, "mail", []) == ()
    sync_schedules(rig.store, "mail", [ROW._replace(program="mail")])
    assert sync_schedules(rig.store, "shop", []) == ()
    put_schedule(rig.store, ROW)
    assert sync_schedules(rig.store, "mail", []) == ()
    assert read_schedules(rig.store) == (ROW,)


def pause(rig: Rig, *, paused: bool = True) -> ScheduleRow:
    assert set_schedule_paused(rig.store, "nightly", paused=paused) is True
    (row,) = read_schedules(rig.store)
    assert row.paused is paused
    return row


def test_a_paused_entry_fires_nothing_and_keeps_what_it_knows(rig: Rig):
    assert set_schedule_paused(rig.store, "nightly", paused=True) is False, "there is none"
    put_schedule(rig.store, ROW._replace(program="shop"))
    fire_tick(rig.store, rig.epoch, "nightly", 1_000, 60_000, [job("first")])
    row = pause(rig)
    assert (row.last_tick_ms, row.fired_ms, row.program, row.job) == (60_000, 60_000, "shop", TEMPLATE)
    assert pause(rig) == row, "twice is once"
    assert fire_tick(rig.store, rig.epoch, "nightly", 60_000, 120_000, [job("meanwhile")]) is False, "a late leader"
    assert rig.state("meanwhile") is None


def test_a_paused_entry_stays_so_whatever_its_program_writes(rig: Rig):
    sync_schedules(rig.store, "shop", [ROW._replace(program="shop")])
    row = pause(rig)
    for change in ({"cron": "0 5 * * *"}, {"timezone": "UTC"}, {"window_s": 5.0}):
        changed = ROW._replace(program="shop", last_tick_ms=9_000, **change)
        sync_schedules(rig.store, "shop", [changed])
        assert read_schedules(rig.store) == (changed._replace(last_tick_ms=row.last_tick_ms, paused=True),)
        put_schedule(rig.store, changed._replace(missed="all"))
        assert read_schedules(rig.store)[0].paused


def deploy(rig: Rig, *lines: str, job: str = "report") -> list[bool]:
    """Sync a job's expressions beside another job's, and return which of them are paused."""
    names = [entry_name(job, line) for line in lines]
    sync_schedules(rig.store, "shop", [ROW._replace(name=name, program="shop") for name in (*names, "other@daily")])
    paused = {row.name: row.paused for row in read_schedules(rig.store)}
    assert not paused["other@daily"]
    return [paused[name] for name in names]


def test_a_jobs_pause_outlasts_new_expressions_and_rollbacks_until_it_is_resumed(rig: Rig):
    assert deploy(rig, "0 3 * * *") == [False]
    set_schedule_paused(rig.store, entry_name("report", "0 3 * * *"), paused=True)
    for line in ("@every 30s", "@daily", "*/5 1-3,7 * * MON#2", "0 3 * * *"):
        assert deploy(rig, line) == [True], line
    assert deploy(rig, "0 3 * * *", "@hourly") == [True, True], "an added expression"
    assert deploy(rig) == [], "a release without the job"
    assert deploy(rig, "@daily", job="reports") == [False], "another job"
    assert deploy(rig, "@weekly") == [True]
    set_schedule_paused(rig.store, "report@weekly", paused=False)
    assert deploy(rig, "@daily") == [False]
    deploy(rig)
    assert deploy(rig, "@daily") == [False]


def test_a_pause_of_one_of_a_jobs_entries_passes_only_to_the_one_that_replaces_it(rig: Rig):
    deploy(rig, "@daily", "@hourly")
    set_schedule_paused(rig.store, "report@hourly", paused=True)
    assert deploy(rig, "@weekly", "@hourly") == [False, True]
    assert deploy(rig, "@weekly", "@every 5m") == [False, True]


def test_a_pause_that_was_removed_with_its_entry_passes_to_no_later_one(rig: Rig):
    deploy(rig, "@daily", "@hourly")
    set_schedule_paused(rig.store, "report@hourly", paused=True)
    assert deploy(rig, "@daily") == [False]
    assert deploy(rig, "@weekly") == [False]


def test_an_entry_with_a_chosen_name_passes_its_pause_to_no_other(rig: Rig):
    sync_schedules(rig.store, "shop", [ROW._replace(name="report@acme", program="shop")])
    set_schedule_paused(rig.store, "report@acme", paused=True)
    sync_schedules(rig.store, "shop", [ROW._replace(name="report@globex", program="shop")])
    assert [row.paused for row in read_schedules(rig.store)] == [False]


def test_a_resumed_entry_goes_on_from_now(rig: Rig):
    put_schedule(rig.store, ROW)
    fire_tick(rig.store, rig.epoch, "nightly", 1_000, 60_000, [job("first")])
    assert pause(rig, paused=False).last_tick_ms == 60_000, "it was not paused"
    pause(rig)
    rig.clock.advance(3_600.0)
    now_ms = rig.store.store_now_ms()
    row = pause(rig, paused=False)
    assert now_ms <= row.last_tick_ms <= rig.store.store_now_ms()
    assert row.fired_ms == 60_000
    last_ms = row.last_tick_ms
    assert fire_tick(rig.store, rig.epoch, "nightly", last_ms, last_ms + 60_000, [job("next")]) is True


def check_a_tick_fires_once(rig: Rig) -> None:
    put_schedule(rig.store, ROW)
    assert fire_tick(rig.store, rig.epoch, "nightly", 1_000, 2_000, [job("tick-2000")]) is True
    assert (last_tick(rig), rig.state("tick-2000")) == (2_000, JobState.READY)
    assert fire_tick(rig.store, rig.epoch, "nightly", 1_000, 2_000, [job("again")]) is False
    assert (last_tick(rig), rig.state("again")) == (2_000, None)


def test_a_tick_fires_once(rig: Rig):
    check_a_tick_fires_once(rig)


def test_a_tick_fires_once_over_a_change_of_leader(rig: Rig):
    put_schedule(rig.store, ROW)
    fire_tick(rig.store, rig.epoch, "nightly", 1_000, 2_000, [job("tick-2000")])
    rig.depose()
    assert fire_tick(rig.store, rig.epoch, "nightly", 1_000, 2_000, [job("again")]) is False
    assert fire_tick(rig.store, rig.epoch, "nightly", 2_000, 3_000, [job("tick-3000")]) is True


def test_a_tick_without_a_job_is_skipped(rig: Rig):
    put_schedule(rig.store, ROW)
    assert fire_tick(rig.store, rig.epoch, "nightly", 1_000, 2_000, []) is True
    assert last_tick(rig) == 2_000


def test_several_missed_ticks_fire_together(rig: Rig):
    put_schedule(rig.store, ROW)
    assert fire_tick(rig.store, rig.epoch, "nightly", 1_000, 4_000, [job("t2"), job("t3"), job("t4")]) is True
    assert rig.counts().ready == 3


def test_a_removed_entry_does_not_fire(rig: Rig):
    put_schedule(rig.store, ROW)
    remove_schedule(rig.store, "nightly")
    assert fire_tick(rig.store, rig.epoch, "nightly", 1_000, 2_000, [job("tick")]) is False
    assert rig.state("tick") is None


def test_a_tick_whose_unique_job_still_runs_is_skipped(rig: Rig):
    put_schedule(rig.store, ROW)
    rig.push("first", unique="report")
    assert fire_tick(rig.store, rig.epoch, "nightly", 1_000, 2_000, [replace(TEMPLATE, id="tick")]) is True
    assert rig.state("tick") is None
    (row,) = read_schedules(rig.store)
    assert (row.last_tick_ms, row.fired_ms) == (2_000, None)
    assert row.skipped == (2_000, "another job holds the unique key 'report'")


def test_a_tick_into_a_full_store_is_not_spent(rig: Rig):
    small = rig.fresh(max_jobs=1)
    put_schedule(small.store, ROW)
    small.push("a")
    with pytest.raises(QueueFull):
        fire_tick(small.store, small.epoch, "nightly", 1_000, 2_000, [job("tick")])
    assert last_tick(small) == 1_000
    small.store.cancel("a")
    assert fire_tick(small.store, small.epoch, "nightly", 1_000, 2_000, [job("tick")]) is True


def test_ticks_of_many_entries_fire_in_one_operation(rig: Rig):
    for name in ("a", "b", "c"):
        put_schedule(rig.store, ROW._replace(name=name))
    ticks = [
        Tick("a", 1_000, 2_000, (job("a2"),)),
        Tick("a", 2_000, 3_000, (job("a3"),)),
        Tick("b", 999, 2_000, (job("late"),)),
        Tick("b", 2_000, 3_000, (job("later"),)),
        Tick("c", 1_000, 2_000),
        Tick("gone", 1_000, 2_000, (job("gone"),)),
        Tick("c", 1_000, 2_000),
    ]
    assert fire_ticks(rig.store, rig.epoch, ticks) == (True, True, False, False, True, False, False)
    assert {row.name: (row.last_tick_ms, row.fired_ms) for row in read_schedules(rig.store)} == {
        "a": (3_000, 3_000),
        "b": (1_000, None),
        "c": (2_000, None),
    }
    assert rig.counts().ready == 2


def put_data(rig: Rig, data: object) -> None:
    rig.store.apply_changes([Change([entry_put(ROW)._replace(data=data if isinstance(data, bytes) else encode(data))])])


DATA = decode(entry_put(ROW._replace(program="shop")).data)


def test_fields_of_a_newer_version_survive_ticks_and_pauses(rig: Rig):
    def stored():
        return decode(rig.store.read_entries([ByIds(CRON, ["nightly"])]).entries[0][0].data)

    put_schedule(rig.store, ROW)
    put_data(rig, stored() | {"colour": "red", "job": stored()["job"] | {"weight": 3}})
    assert read_schedules(rig.store) == (ROW,)
    assert fire_tick(rig.store, rig.epoch, "nightly", 1_000, 60_000, [job("first")])
    pause(rig)
    assert (stored()["colour"], stored()["job"]["weight"]) == ("red", 3)


def test_an_unreadable_entry_says_why_never_fires_and_can_be_removed(rig: Rig):
    for data in (
        b"\xc1",
        b"",
        [1],
        {},
        DATA | {"job": 7},
        DATA | {"job": DATA["job"] | {"body": "text"}},
        DATA | {"window_s": "long"},
    ):
        put_data(rig, data)
        (row,) = read_schedules(rig.store)
        assert "can't be read" in row.unreadable, data
        assert not fire_tick(rig.store, rig.epoch, "nightly", row.last_tick_ms, 60_000, [job("tick")])
        assert not set_schedule_paused(rig.store, "nightly", paused=True)
    assert sync_schedules(rig.store, "shop", []) == ("nightly",), "its program can still be read"


def between_read_and_write(rig: Rig, patch: pytest.MonkeyPatch, operation, times: int = 1) -> None:
    """Have something happen just before the next writes of entries."""
    kind = type(getattr(rig.store, "_inner", rig.store))
    apply_changes, left, busy = kind.apply_changes, [times], []

    def late(self, *args, **options):
        if left[0] and not busy:
            left[0] -= 1
            busy.append(True)
            operation()
            busy.clear()
        return apply_changes(self, *args, **options)

    patch.setattr(kind, "apply_changes", late)


def test_a_sync_that_another_overtakes_leaves_no_mixture(rig: Rig, monkeypatch):
    between_read_and_write(rig, monkeypatch, lambda: sync_schedules(rig.store, "shop", of("shop", "a")))
    assert sync_schedules(rig.store, "shop", of("shop", "b")) == ("a",)
    assert read_schedules(rig.store) == (*of("shop", "b"),)


def test_two_programs_that_name_the_same_entries_do_not_share_them(rig: Rig, monkeypatch):
    sync_schedules(rig.store, "shop", of("shop", "a"))
    sync_schedules(rig.store, "mail", of("mail", "b"))
    between_read_and_write(rig, monkeypatch, lambda: sync_schedules(rig.store, "mail", of("mail", "a", "b")))
    sync_schedules(rig.store, "shop", of("shop", "a", "b"))
    assert read_schedules(rig.store) == (*of("shop", "a", "b"),)


def test_a_write_that_a_tick_overtakes_does_not_bring_the_tick_back(rig: Rig, monkeypatch):
    put_schedule(rig.store, ROW)
    between_read_and_write(rig, monkeypatch, lambda: fire_tick(rig.store, rig.epoch, "nightly", 1_000, 2_000, []))
    put_schedule(rig.store, ROW._replace(missed="all"))
    assert read_schedules(rig.store) == (ROW._replace(missed="all", last_tick_ms=2_000),)


def test_a_tick_that_a_pause_overtakes_does_not_fire(rig: Rig, monkeypatch):
    put_schedule(rig.store, ROW)
    between_read_and_write(rig, monkeypatch, lambda: pause(rig))
    assert not fire_tick(rig.store, rig.epoch, "nightly", 1_000, 2_000, [job("tick")])
    assert (read_schedules(rig.store), rig.state("tick")) == ((ROW._replace(paused=True),), None)


def test_writer_that_always_conflicts_gets_an_error(rig: Rig, monkeypatch):
    monkeypatch.setattr(compare_and_set, "TRIES_MAX", 3)
    windows = iter(range(3))
    between_read_and_write(rig, monkeypatch, lambda: put_schedule(rig.store, ROW._replace(window_s=next(windows))), 3)
    with pytest.raises(Conflict, match="others changed schedule 'nightly' 3 times"):
        put_schedule(rig.store, ROW)


@pytest.mark.slow
def test_a_program_syncs_thousands_of_entries(rig: Rig):
    names = [f"e{number:04}" for number in range(4_100)]  # more than Lua passes to one command
    sync_schedules(rig.store, "shop", of("shop", *names))
    if rig.place.name == "postgresql":  # autovacuum may have analysed the emptied table, and takes a minute to return
        edit(rig.place.address, "ANALYZE callboard_notes")
    assert sync_schedules(rig.store, "shop", of("shop", names[0])) == tuple(names[1:])
