"""A leader reads a key's entries when a job needs them, forgets them again, and deletes those that have ended."""

from __future__ import annotations

import pytest
from admissionkit import limited, stop
from serialkit import Cluster, serial
from storekit import BOOM, Rig, job

from callboard.actors.leader import key_loader
from callboard.core.kv.store import scan
from callboard.core.kv.values import Change, Put
from callboard.core.limits import loaded_keys, stored_admission, stored_stops, waiting_jobs
from callboard.core.limits.stored_admission import (
    LIMIT,
    SPENT,
    STOP,
    TURN,
    hashed_list_of,
    job_with_turn,
    read_admission,
    read_holders,
    report_throttle,
    set_key_limit,
)
from callboard.core.records import KeyLimit, OutcomeKind, Ticket
from callboard.core.storage.permits import FREE, PREFETCHED, USED


@pytest.fixture
def cluster(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    """A cluster for which any number of keys is too many to keep in memory."""
    monkeypatch.setattr(stored_admission, "PRELOAD_MAX", 0)
    monkeypatch.setattr(loaded_keys, "UNUSED_MAX", -1_000)
    rig.node("leader", "other", boot_id="boot-1")
    return Cluster(rig)


def stored(rig: Rig, kind: str):
    return {entry.id: entry for page in scan(rig.store, kind, 100) for entry in page}


def run_under(cluster: Cluster, **keys: str) -> str:
    cluster.rig.store.push([one for job_id, key in keys.items() for one in limited(job_id, keys=(key,))])
    return "".join(sorted(cluster.drain())).strip()


def after(cluster: Cluster, seconds: float) -> str:
    cluster.rig.clock.advance(seconds)
    return cluster.drain()


@pytest.mark.ci
@pytest.mark.commit("sealed")
@pytest.mark.parametrize("limits_max", [0, 1_000])
@pytest.mark.parametrize("new_leader", [True, False])
def test_rate_holds_for_a_key_that_is_not_in_memory(rig: Rig, cluster: Cluster, monkeypatch, new_leader, limits_max):
    monkeypatch.setattr(stored_admission, "LIMITS_MAX", limits_max)
    for key, limit in {"*": KeyLimit(0), "us*": KeyLimit(None, 1, 100.0), "user:2": KeyLimit(None, 2, 100.0)}.items():
        set_key_limit(rig.store, key, limit)
    assert run_under(cluster, a="user:1", b="user:2", z="other") == "ab"
    if new_leader:
        cluster.elect()
    assert after(cluster, 70) == ""
    assert run_under(cluster, c="user:1", d="user:2") == "d"
    assert (after(cluster, 29), after(cluster, 3)) == ("", "c")


@pytest.mark.ci
@pytest.mark.parametrize("version", ["1.0", "this"])
def test_windows_and_stops_are_deleted_when_they_end_and_not_before(rig: Rig, cluster: Cluster, version: str):
    set_key_limit(rig.store, "*", KeyLimit(None, 1, 60.0))
    assert run_under(cluster, a="short", b="lengthened") == "ab"
    set_key_limit(rig.store, "lengthened", KeyLimit(None, 1, 3_600.0))
    rig.store.push(limited("c", keys=("throttled",)))
    report_throttle(rig.store, cluster.take(), 3_600)
    cluster.end("c")
    stop(rig, "stopped", 60)
    cluster.leader.settle()
    if version == "1.0":
        rig.store.apply_changes([Change([Put(SPENT, key, None) for key in stored(rig, SPENT)])])
    cluster.elect()
    for seconds, left in ((0, {"short", "lengthened", "throttled"}), (70, {"lengthened", "throttled"}), (3_600, set())):
        after(cluster, seconds)
        assert set(stored(rig, SPENT)) == left
    assert (stored(rig, STOP), set(stored(rig, LIMIT))) == ({}, {"*", "lengthened"})


def test_a_deletion_that_arrives_again_spares_the_keys_new_window(rig: Rig, cluster: Cluster, monkeypatch):
    deletions, expire_windows = [], stored_admission.expire_windows

    def record(*arguments):
        deletions.append(expire_windows(*arguments))
        return deletions[-1]

    monkeypatch.setattr(stored_admission, "expire_windows", record)
    set_key_limit(rig.store, "k", KeyLimit(None, 1, 60.0))
    assert run_under(cluster, a="k") == "a"
    after(cluster, 70)
    assert stored(rig, SPENT) == {}
    assert run_under(cluster, b="k") == "b"
    rig.store.apply_changes(deletions, rig.epoch)
    cluster.elect()
    assert run_under(cluster, c="k") == ""


def test_old_windows_go_at_a_fixed_pace_and_faster_than_new_ones_come(rig: Rig, cluster: Cluster, monkeypatch):
    monkeypatch.setattr(key_loader, "WINDOWS_MAX", 2)
    set_key_limit(rig.store, "*", KeyLimit(None, 1, 60.0))
    rig.store.apply_changes([Change([Put(SPENT, f"old:{n}", b"") for n in range(10)])])
    cluster.elect()
    for seconds, left in ((0, 10), (10, 8), (10, 8), (60, 6)):
        after(cluster, seconds)
        assert len(stored(rig, SPENT)) == left
    run_under(cluster, a="new")
    assert len(stored(rig, SPENT)) == 5


@pytest.mark.parametrize("rig", ["memory"], indirect=True)
def test_windows_of_a_burst_are_all_deleted_when_they_end(rig: Rig, cluster: Cluster, monkeypatch):
    monkeypatch.setattr(key_loader, "WINDOWS_MAX", 2)
    set_key_limit(rig.store, "*", KeyLimit(None, 1, 3_600.0))
    cluster.elect()
    run_under(cluster, **{key: key for key in "abcdefghij"})
    for _ in range(30):
        after(cluster, 10)
    assert len(stored(rig, SPENT)) == 10
    after(cluster, 3_600)
    assert stored(rig, SPENT) == {}


@pytest.mark.ci
@pytest.mark.commit("postgresql", "redis")
@pytest.mark.parametrize("page", [2, 5])
def test_admitted_jobs_and_wait_lists_are_complete_when_read_in_pages(rig: Rig, cluster: Cluster, monkeypatch, page):
    for n, key in enumerate(("a", "A", "a b", "b", "\u00e9")):
        rig.store.push([one for at in range(n + 2) for one in limited(f"j{n}-{at}", keys=(key,))])
    cluster.leader.settle()
    whole = read_admission(rig.store, rig.epoch)
    assert (len(whole.admitted), sorted(whole.lines.values())) == (5, [1, 2, 3, 4, 5])
    monkeypatch.setattr(stored_admission, "HOLDS_MAX", page)
    for module in ("sql.board", "redis.reads"):
        monkeypatch.setattr(f"callboard.backends.store.{module}.LENGTHS_MAX", page)
    assert read_admission(rig.store, rig.epoch) == whole


@pytest.mark.parametrize("rig", ["sqlite"], indirect=True)
def test_admitted_job_is_found_although_its_flags_change_between_pages(rig: Rig, monkeypatch):
    def scan_with_handover(*arguments):
        for page in scan(*arguments):
            yield page
            rig.store.apply_changes([Change([stored_admission.put_flags("c", FREE)])])

    rig.store.apply_changes([Change([stored_admission.put_holds(job_id, b"", PREFETCHED) for job_id in "abc"])])
    monkeypatch.setattr(stored_admission, "HOLDS_MAX", 2)
    monkeypatch.setattr(stored_admission, "scan", scan_with_handover)
    assert [row.id for row in read_admission(rig.store, rig.epoch).admitted] == ["c", "a", "b"]


@pytest.mark.ci
@pytest.mark.commit("redis")
@pytest.mark.parametrize("version", ["1.0", "this"])
def test_turn_is_kept_and_passed_on_for_a_key_that_is_not_in_memory(rig: Rig, cluster: Cluster, version: str):
    rig.store.push([one for key in "abc" for one in serial(key, key=key)])
    cluster.end(cluster.take(), OutcomeKind.RETRY, delay_s=30.0, error=BOOM)
    cluster.leader.settle()
    if version == "1.0":
        rig.store.apply_changes(
            [
                Change(
                    [
                        Put(TURN, key, None, hashed_list_of(key), entry.position)
                        for key, entry in stored(rig, TURN).items()
                    ]
                )
            ]
        )
    assert job_with_turn(rig.store, "a") == "a"
    cluster.elect()
    rig.store.push([*serial("x", key="a"), *serial("y", key="b")])
    assert cluster.take() == ""
    rig.store.cancel("b")
    rig.store.cancel("c")
    assert (cluster.drain(), set(stored(rig, TURN))) == ("y", {"a"})
    assert (after(cluster, 60), stored(rig, TURN)) == ("a x", {})
    for _ in range(2):  # the scan of tickets ends, and the next one finds none
        after(cluster, 60)
    assert cluster.leader.admission_control._admission.empty


def test_tickets_whose_end_was_not_reported_go_when_needed_or_in_turn(rig: Rig, cluster: Cluster):
    rig.store.apply_changes([Change([Put(TURN, key, key.encode(), hashed_list_of(key), 1) for key in "abc"])])
    rig.store.push(serial("x", key="c"))
    assert cluster.drain() == "x"
    for _ in range(3):
        after(cluster, 60)
    assert stored(rig, TURN) == {}


def record_reads(rig: Rig, monkeypatch, kind: str) -> list[int]:
    """Return a list that gets the number of entries of each query for a kind."""
    sizes, read = [], rig.store.read_entries

    def recording(asks, *arguments, **more):
        found = read(asks, *arguments, **more)
        sizes.extend(len(entries) for ask, entries in zip(asks, found.entries, strict=True) if ask.kind == kind)
        return found

    monkeypatch.setattr(rig.store, "read_entries", recording)
    return sizes


@pytest.mark.parametrize("rig", ["memory"], indirect=True)
def test_takeover_makes_no_query_for_each_sleeping_serial_key(rig: Rig, cluster: Cluster, monkeypatch):
    keys = [f"k{n}" for n in range(300)]
    rig.store.push([job(key, delay_s=3_600.0) for key in keys])
    rig.store.apply_changes([Change([stored_admission.put_ticket(Ticket(key, key, 1)) for key in keys])])
    rig.store.push([one for key in keys for one in serial(f"behind-{key}", key=key)])
    assert cluster.take() == ""
    cluster.elect()
    rig.store.push(serial("x", key="new"))
    sizes = record_reads(rig, monkeypatch, TURN)
    assert cluster.take() == "x"
    assert 20 < len(sizes) < 60, "the new key and a few others come first, and the rest in pages"


@pytest.mark.parametrize("rig", ["sqlite"], indirect=True)
def test_stop_reads_pages_and_finds_a_job_whose_flags_change_meanwhile(rig: Rig, monkeypatch):
    def scan_with_handover(*arguments):
        for page in scan(*arguments):
            yield page
            if read_holders(rig.store, ["e"])[0].position == PREFETCHED:
                rig.store.apply_changes([Change([stored_admission.put_flags("e", FREE)])])

    rig.store.apply_changes(
        [Change([stored_admission.put_holds(one.id, one.key_spec, PREFETCHED) for one in limited(*"abcde")])]
    )
    monkeypatch.setattr(stored_stops, "IDS_MAX", 2)
    monkeypatch.setattr(stored_stops, "scan", scan_with_handover)
    sizes = record_reads(rig, monkeypatch, stored_admission.HOLDS)
    stop(rig)
    assert max(sizes) == 2
    assert all(row.position & USED and row.position != PREFETCHED for row in read_holders(rig.store, list("abcde")))


def size_of(value: object, seen: set[int]) -> int:
    """Count the items of all collections that can be reached from a value."""
    if id(value) in seen:
        return 0
    seen.add(id(value))
    if isinstance(value, dict | set | list):
        return len(value) + sum(size_of(one, seen) for one in (value.values() if isinstance(value, dict) else value))
    return size_of(vars(value), seen) if hasattr(value, "__dict__") else 0


@pytest.mark.ci
@pytest.mark.parametrize("rig", ["memory"], indirect=True)
def test_leaders_memory_does_not_grow_with_former_keys_and_tenants(rig: Rig, cluster: Cluster, monkeypatch):
    monkeypatch.setattr(loaded_keys, "UNUSED_MAX", 5)
    monkeypatch.setattr(waiting_jobs, "EMPTY_MAX", 5)
    set_key_limit(rig.store, "*", KeyLimit(None, 1, 60.0))
    sizes = []
    for n in range(60):
        rig.store.push(serial(f"j{n}", key=f"s{n}", keys=(f"k{n}",), tenant=f"t{n}"))
        rig.succeed(cluster.session, cluster.runs[cluster.take()], OutcomeKind.RETRY, delay_s=600.0, error=BOOM)
        sizes.append(size_of(cluster.leader.admission_control._admission, set()))
    assert max(sizes[30:]) <= max(sizes[:30])
