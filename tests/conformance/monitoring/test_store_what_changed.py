"""The audit log of commands, deploys and leaders on each store: authors, previous values and retention."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from storekit import job

from callboard.control.commands import carry_out
from callboard.core.codec import decode, encode
from callboard.core.errors import NotFound, StoreUnavailable
from callboard.core.kv.values import Change, InList, Put
from callboard.core.messages import (
    CancelJob,
    DrainNode,
    PauseSchedule,
    PurgeQueue,
    Scale,
    SetHours,
    SetKeyLimit,
    SetLimits,
    SetPaused,
    StopKey,
)
from callboard.core.monitoring import changes, versions
from callboard.core.monitoring.changes import CHANGE, KEPT_MS, read_changes, record_leader, was_of, words_of
from callboard.core.monitoring.versions import VERSION, Started, record_version, versions_of
from callboard.core.records import ScheduleRow
from callboard.core.scheduling.stored_cron import put_schedule

if TYPE_CHECKING:
    from storekit import Rig

pytestmark = pytest.mark.store_agnostic


def recorded(rig: Rig) -> list[tuple[str, str]]:
    return [(words_of(one).text, was_of(one, lambda _: "then")) for one in read_changes(rig.store).changes]


def give(rig: Rig, *commands, by: str = "ada") -> None:
    for order in commands:
        rig.clock.advance(1)
        carry_out(rig.store, order, by=by)


def test_command_is_recorded_with_its_author_and_previous_value(rig: Rig):
    put_schedule(rig.store, ScheduleRow("hourly", "0 * * * *", "UTC", "skip", 60.0, job("tick"), 0))
    give(
        rig,
        SetKeyLimit("stripe", None, 30, 10.0),
        SetPaused("q", paused=True),
        SetLimits("q", 1000),
        SetHours("q", "22-6", "europe/berlin"),
        Scale("q", 3),
        DrainNode("n1"),
        PauseSchedule("hourly"),
    )
    give(
        rig,
        SetKeyLimit("stripe", None, 60, 10.0),
        SetPaused("q", paused=False),
        SetLimits("q"),
        SetHours("q"),
        Scale("q", 1, "n1"),
        Scale("q", None),
        by="grace",
    )
    assert recorded(rig) == [
        ("ada limited the key stripe to 30 in 10 s", "was not set"),
        ("ada paused q", ""),
        ("ada limited q to 1,000 waiting", "was not set"),
        ("ada set the opening hours of q to 22:00-06:00 Europe/Berlin", "was not set"),
        ("ada set q to 3 slots on each node", "was not set"),
        ("ada drained n1", ""),
        ("ada paused the cron entry hourly", ""),
        ("grace limited the key stripe to 60 in 10 s", "was 30 in 10 s, since then"),
        ("grace resumed q", "was paused, since then"),
        ("grace lifted the limits of q", "was 1,000 waiting, since then"),
        ("grace lifted the opening hours of q", "was 22:00-06:00 Europe/Berlin, since then"),
        ("grace set q to 1 slot on n1", "was not set"),
        ("grace lifted the slot override of q", ""),
    ]  # no one order brings back both that it lifted


def test_ineffective_or_refused_command_is_not_recorded(rig: Rig):
    commands = SetPaused("q", paused=True), SetHours("q", "9-17"), SetLimits("q", 5, 1.5), SetKeyLimit("k", 2)
    give(rig, *commands)
    give(
        rig,
        *commands,
        PurgeQueue("q"),
        SetKeyLimit("other", per_s=5.0),
        StopKey("k", stopped=False, by="it"),
        by="a program, at each start",
    )
    with pytest.raises(NotFound):
        give(rig, CancelJob("nobody"))
    assert [one.by for one in read_changes(rig.store).changes] == ["ada"] * 4


def test_single_job_commands_are_counted_by_minute_without_ids(rig: Rig):
    rig.push("of-eve-1", "of-eve-2", "of-eve-3", "of-eve-4")
    give(rig, CancelJob("of-eve-1"), CancelJob("of-eve-2"), CancelJob("of-eve-2"))
    give(rig, CancelJob("of-eve-3"), by="grace")
    rig.clock.advance(60)
    give(rig, CancelJob("of-eve-4"))
    assert [text for text, _ in recorded(rig)] == [
        "ada cancelled 2 jobs",
        "grace cancelled 1 job",
        "ada cancelled 1 job",
    ]
    assert "eve" not in str(rig.store.read_entries([InList(CHANGE, "jobs")]).entries)


def test_changes_stay_for_a_week_and_many_of_one_sort_push_out_no_other(rig: Rig, monkeypatch):
    monkeypatch.setattr(changes, "CATEGORY_CHANGES_MAX", 3)
    give(rig, SetPaused("q", paused=True), *(Scale("q", slots) for slots in range(6)))
    rig.clock.advance(KEPT_MS / 1000 - 60)
    assert [one.fields.get("slots") for one in read_changes(rig.store).changes] == [None, 3, 4, 5]
    rig.clock.advance(120)
    assert not recorded(rig)
    give(rig, SetLimits("q", 1))
    assert rig.store.read_entries([], lengths_of=CHANGE).lengths == {"limits": 1}


def test_command_applies_even_if_it_cannot_be_recorded(rig: Rig, monkeypatch, caplog):
    def away(*_):
        raise StoreUnavailable("gone just then")

    monkeypatch.setattr("callboard.actors.admin.audit.record", away)
    give(rig, SetPaused("q", paused=True))
    assert rig.counts().paused
    assert "missing in the list of changes: gone just then" in caplog.text


def test_newer_records_are_read_and_invalid_ones_counted(rig: Rig):
    give(rig, SetPaused("q", paused=True))
    ((entry,),) = rig.store.read_entries([InList(CHANGE, "orders")]).entries
    newer = encode(["Melt", "q", "bob", {"heat": [1], "queue": "q"}, *decode(entry.data)[4:], "more"])
    rig.store.apply_changes(
        [
            Change(
                [
                    Put(CHANGE, "new", newer, "orders", entry.position),
                    Put(CHANGE, "ahead", newer, "orders", 1 << 51),
                    Put(CHANGE, entry.id, b"\xc1", "orders", entry.position),
                ]
            )
        ]
    )
    give(rig, SetPaused("q", paused=False))
    assert [text for text, _ in recorded(rig)] == ["bob ran the admin command Melt for q", "ada resumed q"]
    assert read_changes(rig.store).unreadable == 2


def test_a_leader_names_the_one_before(rig: Rig):
    for node, epoch in (("n1", 1), ("n1", 1), ("n2", 2), ("n1", 4)):
        record_leader(rig.store, node, epoch)
    assert recorded(rig) == [("n1 leads", ""), ("n2 leads", "n1 led, since then"), ("n1 leads", "n2 led, since then")]


def test_a_rollout_is_one_deploy_and_a_restart_is_none(rig: Rig, monkeypatch):
    monkeypatch.setattr(versions, "ENDED_MAX", 2)
    live: dict[str, str] = {}

    def start(node: str, version: str, after_s: float = 60, program: str = "app:shop") -> None:
        rig.clock.advance(after_s)
        live.pop(node, None)
        boot_id = f"{node}-{rig.clock.boot}"
        record_version(rig.store, Started(boot_id, node, program, version), live.values())
        live[node] = boot_id

    for node in "abcd":
        start(node, "1")
    start("m", "7", program="app:mail")
    start("a", "1", after_s=2 * KEPT_MS / 1000)
    assert not recorded(rig)
    start("a", "2")
    start("a", "2")
    for node in "bcde":  # hours after the first one
        start(node, "2", 7200 if node == "b" else 60)
    start("a", "1")
    assert recorded(rig) == [
        ("Version 2 came on a", "was 1, since then"),
        ("Version 2 came on b, c and 2 more", "was 1"),
        ("Version 1 came on a", "was 2, since then"),
    ]
    assert {one.node: one.version for one in versions_of(rig.store, list(live.values())).values()} == {
        "a": "1",
        "b": "2",
        "c": "2",
        "d": "2",
        "e": "2",
        "m": "7",
    }
    assert len(rig.store.read_entries([InList(VERSION)]).entries[0]) == len(live) + 2
