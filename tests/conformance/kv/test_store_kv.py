"""Key-value entries: the promises of `read_entries` and `apply_changes`, on every store."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from storekit import BOOM, WAIT_S, ids, job, pools

from callboard.core.errors import Conflict, InvalidArgument, QueueFull, StaleEpoch
from callboard.core.kv.store import scan
from callboard.core.kv.values import (
    ABSENT,
    ID_MAX,
    LIST_NAME_MAX,
    AckChanges,
    ByIds,
    Change,
    Drop,
    Expect,
    InList,
    KvEntry,
    Move,
    Put,
    Sweep,
)
from callboard.core.lifecycle import Event
from callboard.core.records import JobState, OutcomeKind, Token

S = JobState


def write(rig, *writes, **more):
    return rig.store.apply_changes([Change(writes, **more)])


def read(rig, ask):
    (entries,) = rig.store.read_entries([ask]).entries
    return entries


def names(rig, ask):
    return [entry.id for entry in read(rig, ask)]


def read_feed(rig):
    return rig.store.read_entries([], feed_max=100).feed


def test_entry_round_trips_and_kinds_are_separate(rig):
    odd = "ü 😀 '\"\\ ? %s; :in:"
    applied = write(rig, Put("a", odd, b"\x00\xff", odd, -7), Put("b", odd, b""), Put("a", odd.upper(), b"other"))
    assert applied.done == (True,)
    found = rig.another().read_entries(
        [
            ByIds("a", [odd, odd, "none"]),
            ByIds("b", [odd]),
            ByIds("c", [odd]),
            ByIds("a", []),
            InList("a", odd),
            InList("a", odd),
        ]
    )
    one = KvEntry(odd, applied.version, odd, -7, b"\x00\xff")
    assert found.entries == ((one,), (KvEntry(odd, applied.version, "", 0, b""),), (), (), (one,), (one,))
    assert found.now_ms == applied.now_ms == rig.store.store_now_ms()


@pytest.mark.commit("postgresql")
def test_the_longest_names_and_large_data_fit(rig):
    put = Put("k" * 32, "😀" * ID_MAX, bytes(range(256)) * 4_200, "😀" * LIST_NAME_MAX, 1 << 51)
    version = write(rig, put).version
    assert read(rig, InList(put.kind, put.list_name)) == (
        KvEntry(put.id, version, put.list_name, put.position, put.data),
    )


@pytest.mark.parametrize(
    "change",
    [
        Change([Put("", "x", b"")]),
        Change([Put("a:b", "x", b"")]),
        Change([Put("a", "x" * (ID_MAX + 1), b"")]),
        Change([Put("a", "x", b"", "x" * (LIST_NAME_MAX + 1))]),
        Change([Put("a", "x", b"", position=1 << 53)]),
        Change([Put("a", "x", AckChanges(1))]),
        Change(moves=[Move("x", Event.COMPLETE)]),
        Change(moves=[Move("x", Event.CANCEL)], jobs=[job("y")]),
    ],
)
def test_change_beyond_the_bounds_is_refused_and_writes_nothing(rig, change):
    with pytest.raises(InvalidArgument):
        rig.store.apply_changes([Change([Put("a", "fine", b"")]), change])
    assert names(rig, InList("a")) == []


def test_a_list_is_read_by_position_and_then_by_id(rig):
    write(
        rig,
        *(Put("a", name, b"", "l", place) for name, place in {"z": -1, "b": 5, "a": 5, "B": 5, "c": 9}.items()),
        Put("a", "elsewhere", b"", "lines", 0),
    )
    assert names(rig, InList("a", "l")) == ["z", "B", "a", "b", "c"]
    assert names(rig, InList("a", "l", 2)) == ["z", "B"]
    assert names(rig, InList("a", "l", first=5, last=5)) == ["B", "a", "b"]
    assert rig.store.read_entries([], lengths_of="a").lengths == {"l": 5, "lines": 1}


def test_moved_entry_keeps_its_data_and_leaves_its_list(rig):
    write(rig, Put("a", "x", b"data", "first", 1))
    version = write(rig, Put("a", "x", None, "second", 2), Put("a", "none", None, "second", 3)).version
    assert read(rig, InList("a", "second")) == (KvEntry("x", version, "second", 2, b"data"),)
    assert rig.store.read_entries([InList("a", "first")], lengths_of="a")[1:4] == (((),), (), {"second": 1})
    write(rig, Drop("a", "x"), Drop("a", "none"))
    assert rig.store.read_entries([ByIds("a", ["x"]), InList("a", "second")], lengths_of="a")[1:4] == (((), ()), (), {})


def test_later_write_of_an_entry_wins(rig):
    rig.store.apply_changes(
        [
            Change([Put("a", "x", b"1", "one"), Put("a", "y", b"1"), Drop("a", "z")]),
            Change([Put("a", "x", b"2", "two"), Drop("a", "y"), Put("a", "z", b"3", "two")]),
        ]
    )
    found = rig.store.read_entries([InList("a", "two")], lengths_of="a")
    assert ([entry.data for entry in found.entries[0]], found.lengths) == ([b"2", b"3"], {"two": 2})


def test_positions_count_from_the_stores_time_and_come_due(rig):
    applied = write(rig, Put("a", "lease", b"", position=5_000, from_now=True))
    assert read(rig, ByIds("a", ["lease"]))[0].position == applied.now_ms + 5_000
    holds = [Expect("a", "lease", applied.version, unexpired=True)]
    rig.clock.advance(4.999)
    assert (names(rig, InList("a", last=None)), write(rig, expects=holds).done) == ([], (True,))
    rig.clock.advance(0.001)
    assert (names(rig, InList("a", last=None)), write(rig, expects=holds).done) == (["lease"], (False,))


def test_a_change_is_carried_out_whole_or_not_at_all_and_others_go_on(rig):
    version = write(rig, Put("a", "x", b"1")).version
    rig.push("j")
    stale = Change(
        [Put("a", "x", b"2"), Put("b", "y", b"2")],
        [Expect("b", "y", ABSENT), Expect("a", "x", version + 1)],
        moves=[Move("j", Event.CANCEL)],
        feed_items=[("~", S.RUNNING, None)],
    )
    right = Change([Put("b", "z", b"3")], [Expect("a", "x", version), Expect("b", "z", ABSENT)])
    assert rig.store.apply_changes([stale, right, Change(expects=[Expect("a", "x", ABSENT)])]).done == (
        False,
        True,
        False,
    )
    assert (read(rig, InList("a"))[0].data, names(rig, InList("b"))) == (b"1", ["z"])
    assert (rig.state("j"), read_feed(rig)) == (S.READY, ())


def test_recreated_entry_has_a_new_version(rig):
    first = write(rig, Put("a", "x", b"1")).version
    write(rig, Drop("a", "x"))
    write(rig, Put("a", "x", b"1"))
    assert write(rig, Drop("a", "x"), expects=[Expect("a", "x", first)]).done == (False,)


@pytest.mark.ci
@pytest.mark.parametrize("there", [False, True])
def test_one_of_several_writers_of_a_version_wins(rig, there):
    stores, barrier = [rig.another() for _ in range(4)], threading.Barrier(4, timeout=WAIT_S)

    def race(number, name, version):
        barrier.wait()
        change = Change(
            [Put("a", name, b"%d" % number), Put("won", f"{name} {number}", b"")], [Expect("a", name, version)]
        )
        return stores[number].apply_changes([change]).done[0]

    with ThreadPoolExecutor(4) as pool:
        for name in map(str, range(15)):
            version = write(rig, Put("a", name, b"")).version if there else ABSENT
            won = list(pool.map(race, range(4), [name] * 4, [version] * 4))
            assert (sum(won), read(rig, ByIds("a", [name]))[0].data) == (1, b"%d" % won.index(True))
    assert len(names(rig, InList("won"))) == 15


def test_sweep_deletes_a_list_up_to_a_position_or_lists_by_prefix(rig):
    lines = ["f~a", "f~😀", "f~", "f", "ff~a", "g"]
    write(rig, *(Put(kind, f"{line} {place}", b"", line, place) for line in lines for place in (1, 2) for kind in "ab"))
    write(rig, Sweep("a", "f~", prefix=True), Sweep("a", "g", 1), Put("a", "f~a 1", b"new", "f~a"))
    assert rig.store.read_entries([], lengths_of="a").lengths == {"f~a": 1, "f": 2, "ff~a": 2, "g": 1}
    assert names(rig, ByIds("a", ["f~a 2", "f~😀 1", "g 1", "g 2"])) == ["g 2"]
    assert len(rig.store.read_entries([], lengths_of="b").lengths) == len(lines)


def test_swept_entry_is_not_moved(rig):
    write(rig, Put("a", "x", b"data", "old"))
    write(rig, Sweep("a", "old"), Put("a", "x", None, "new"))
    assert (names(rig, ByIds("a", ["x"])), rig.store.read_entries([], lengths_of="a").lengths) == ([], {})


def test_only_the_leader_reads_and_writes_under_an_epoch(rig):
    old = rig.depose()
    with pytest.raises(StaleEpoch):
        rig.store.apply_changes([Change([Put("a", "x", b"")])], old)
    with pytest.raises(StaleEpoch):
        rig.store.apply_changes([Change(moves=[Move("x", Event.CANCEL)])], old)
    with pytest.raises(StaleEpoch):
        rig.store.read_entries([], old)
    assert rig.store.read_entries([InList("a")], rig.epoch).entries == ((),)


def test_feed_item_is_acked_once_and_passes_its_data_to_an_entry(rig):
    write(rig, feed_items=[("f~a", S.COMPLETED, b"returned"), ("f~b", S.COMPLETED, None), ("~x", S.WAITING, b"17")])
    a, b, other = read_feed(rig)
    assert [one[1:] for one in (a, other)] == [("f~a", S.COMPLETED, b"r"), ("~x", S.WAITING, b"17")]
    keep = [Put("r", "a", AckChanges(a.n)), Put("r", "b", AckChanges(b.n))]
    assert write(rig, keep[0], acks=[a.n], unless_feed_of="f").done == (False,)
    assert [write(rig, *keep, acks=[a.n, b.n], unless_feed_of="f").done for _ in range(2)] == [(True,), (False,)]
    assert ([entry.data for entry in read(rig, InList("r"))], read_feed(rig)) == ([b"returned", b""], (other,))


def test_moves_follow_the_lifecycle_and_leave_alone_what_runs(rig):
    session = rig.node()
    rig.push("runs", "stops")
    rig.run(session, 2)
    rig.push("ready")
    rig.push("begins", "later", "fails", waits=True)
    applied = rig.store.apply_changes(
        [
            Change(
                moves=[
                    Move("runs", Event.CANCEL),
                    Move("stops", Event.CANCEL, stops=True),
                    Move("ready", Event.BEGIN),
                    Move("none", Event.CANCEL),
                    Move("begins", Event.BEGIN),
                    Move("begins", Event.CANCEL),
                    Move("later", Event.BEGIN, 60.0),
                    Move("fails", Event.GIVE_UP, error=BOOM),
                ]
            )
        ],
        rig.epoch,
    )
    assert (applied.done, applied.ready) == ((True,), 1)
    assert [rig.state(one) for one in ("runs", "stops", "ready", "begins", "later", "fails")] == [
        S.RUNNING,
        S.RUNNING,
        S.READY,
        S.READY,
        S.DELAYED,
        S.FAILED,
    ]
    assert (ids(rig.store.beat(session, pools("q")).cancels), rig.error_kind("fails")) == (["stops"], "ValueError")


def test_a_move_that_is_needed_and_cannot_happen_takes_its_change_along(rig):
    rig.push("ready")
    changes = [
        Change([Put("a", name, b"")], moves=[Move(name, event, needed=True)])
        for name, event in (("ready", Event.BEGIN), ("none", Event.CANCEL))
    ]
    assert (rig.store.apply_changes(changes).done, names(rig, InList("a"))) == ((False, False), [])


def test_restarted_job_leaves_its_key_to_the_current_holder(rig):
    session = rig.node()
    rig.push("first", unique="key")
    rig.succeed(session, rig.run_one(session), OutcomeKind.FAILED, error=BOOM)
    rig.push("second", unique="key")
    assert write(rig, moves=[Move("first", Event.OPERATOR_RETRY)]).ready == 1
    assert rig.push("third", unique="key").ids == ("second",)


def test_jobs_are_pushed_with_their_change_and_where_they_do_not_fit_nothing_is_done(rig):
    rig = rig.fresh(max_jobs=2)
    done = rig.store.apply_changes(
        [
            Change([Put("a", "x", b"")], jobs=[job("one")]),
            Change(expects=[Expect("a", "x", 1 << 40)], jobs=[job("never")]),
        ]
    ).done
    assert (done, rig.state("one"), rig.state("never")) == ((True, False), S.READY, None)
    with pytest.raises(QueueFull):
        write(rig, Drop("a", "x"), jobs=[job("two"), job("three")])
    with pytest.raises(Conflict):
        write(rig, Drop("a", "x"), jobs=[job("two"), job("one")], fresh=True)
    assert (names(rig, InList("a")), rig.state("two")) == (["x"], None)
    write(rig, Drop("a", "x"), jobs=[job("two"), job("one")])
    assert (names(rig, InList("a")), rig.state("two")) == ([], S.READY)


def test_a_change_of_a_run_holds_while_that_run_is_under_way(rig):
    session = rig.node()
    rig.push("j")
    taken = rig.run_one(session)
    runs = [("j", taken.token), ("j", Token(taken.token[0], taken.token[1] + 1)), ("none", taken.token)]
    assert rig.store.apply_changes([Change(run=run) for run in runs]).done == (True, False, False)
    rig.succeed(session, taken)
    assert write(rig, run=runs[0]).done == (False,)


def test_applied_change_notifies(rig):
    notified = threading.Event()
    subscription = rig.another().listen("nodes", notified.set)
    try:
        for _ in range(round(WAIT_S / 0.2)):  # a new listener may miss a notification
            write(rig, notify=["nodes"])
            if notified.wait(0.2):
                break
        assert notified.is_set()
    finally:
        subscription.close()


def test_scan_pages_through_all_lists_of_a_kind_and_takes_a_prefix_literally(rig):
    odd = ["a*", "a*b", "a[1]", "a\\", "a%", "A1", "ä"]
    ids = [*odd, *(f"a{n}" for n in range(60))]
    rig.store.apply_changes(
        [
            Change(
                [
                    Put("other", "a1", b""),
                    *(Put("kind", one, bytes(100), "x" * (n % 3), n % 2 - 1) for n, one in enumerate(ids)),
                ]
            )
        ]
    )
    for prefix in ("", "a", "a1", "b", *odd):
        pages = list(scan(rig.store, "kind", 7, prefix))
        assert {one.id for page in pages for one in page} == {one for one in ids if one.startswith(prefix)}
        assert max(map(len, pages)) < 30
