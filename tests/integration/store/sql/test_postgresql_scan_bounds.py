"""While an old snapshot is open on PostgreSQL, the leader's scans skip dead rows, and still find every job."""

from __future__ import annotations

from contextlib import ExitStack
from types import SimpleNamespace

import psycopg
import pytest
from admissionkit import Leader, limited
from kit import eventually
from storekit import WAIT_S, ids, job
from storeplaces import PLACES, rigs

from callboard.backends.store.sql.postgresql import scan_bounds
from callboard.backends.store.sql.postgresql.bounded_statements import BOUNDED_FORMS
from callboard.backends.store.sql.postgresql.dialect import postgresql_dialect
from callboard.backends.store.sql.postgresql.scan_bounds import (
    CHECK_S,
    DEAD_ROWS_MAX,
    OLD_S,
    XID_MARGIN,
    FeedBound,
    SnapshotAge,
)
from callboard.core.durable.events import WakeRequest, put_call
from callboard.core.durable.sagas import read_due
from callboard.core.execution.run_entries import put_saga
from callboard.core.kv.values import Change
from callboard.core.limits.stored_admission import first_waiters, heads_of
from callboard.core.records import Assignment, JobState, Outcome, OutcomeKind, Plan
from callboard.core.storage.key_lists import SERIAL
from callboard.core.storage.key_spec import KeySpec, pack_key_spec
from callboard.core.storage.wait_lists import ADMIT_LATER
from callboard.core.workflows.stored_plans import read_feed

DEAD = 2_000
SERIAL_KEY = "Zoë / 7"
SERIAL_LIST = SERIAL + SERIAL_KEY
DEAD_ROWS = (
    """INSERT INTO callboard_waits (line, place, pack, first, till)
    SELECT line, n, -n, 0, length(line) FROM generate_series(1, %(dead)s) n, unnest(%(lists)s::text[]) line""",
    "INSERT INTO callboard_news (id, state) SELECT '~', 4 FROM generate_series(1, %(dead)s)",
    "INSERT INTO callboard_waits SELECT %(future)s + n, -n, 99, 0, '/later' FROM generate_series(1, %(dead)s) n",
    """INSERT INTO callboard_notes SELECT kind, base + n, 1, '', base + n, '' FROM generate_series(1, %(dead)s) n,
    unnest(ARRAY['expires', 'wakes', 'saga', 'plan']) kind, unnest(ARRAY[0, %(future)s]) base""",
    "INSERT INTO callboard_counts SELECT 'q', 99 + n, 0, 0, 0, 0, 0, 0, 0, 0 FROM generate_series(1, %(dead)s) n",
    "INSERT INTO callboard_held SELECT %(session)s, 'q', 1 + n, 0 FROM generate_series(1, %(dead)s) n",
    "DELETE FROM callboard_waits WHERE pack < 0",
    "DELETE FROM callboard_news",
    "DELETE FROM callboard_notes WHERE kind IN ('expires', 'wakes', 'saga', 'plan')",
    "DELETE FROM callboard_counts WHERE shard > 99",
    "DELETE FROM callboard_held WHERE side BETWEEN 2 AND %(dead)s + 1",
)


@pytest.fixture
def rig(tmp_path, monkeypatch):
    """A leader that has admitted a tenant's job, and has bounded its scans beside an open snapshot."""
    monkeypatch.setattr(scan_bounds, "CHECK_S", 0.0)
    monkeypatch.setattr(scan_bounds, "CHECK_SCANS", 0)
    monkeypatch.setattr(scan_bounds, "OLD_S", 0.0)
    monkeypatch.setattr(scan_bounds, "XID_MARGIN", 0)
    monkeypatch.setattr(scan_bounds, "LIFETIME_S", 600.0)
    with ExitStack() as cleanup:
        rig = rigs(PLACES["postgresql"], tmp_path, cleanup)
        rig.session, rig.leader, rig.other = rig.node(), Leader(rig), rig.another()
        rig.db, rig.report = (cleanup.enter_context(psycopg.connect(rig.place.address, autocommit=True)) for _ in "ab")
        rig.report.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE callboard_schema")
        rig.other.push(limited("first", keys=(), tenant="t"))
        lists = ["q", "/later", rig.record("first").list_name, SERIAL_LIST, ADMIT_LATER]
        future_ms = rig.store.store_now_ms() + 3_600_000
        values = {"dead": DEAD, "lists": lists, "session": rig.session, "future": future_ms}
        rig.leader.settle()
        for statement in DEAD_ROWS:
            rig.db.execute(statement, values)
        rig.succeed(rig.session, rig.get_one(rig.session))
        for number in range(6):  # the change feed's bound follows three polls behind
            rig.store.poll(rig.epoch)
            run_tenants_job(rig, f"t{number}")
        heads_of(rig.store, [(SERIAL_LIST, 1), (ADMIT_LATER, 1)])  # only lists that are being read get bounds
        rig.store.poll(rig.epoch)
        assert rig.store._scan_bounds.are_set
        yield rig


def run_tenants_job(rig, job_id):
    rig.other.push(limited(job_id, keys=(), tenant="t"))
    rig.leader.settle()
    assert rig.store.survey(rig.epoch, 10).ready == {"q": 1}
    (taken,) = assign(rig)
    assert taken.id == job_id
    rig.succeed(rig.session, taken)


def serial(job_id, **options):
    return [job(job_id, gate=pack_key_spec(KeySpec("q", serial=SERIAL_KEY)), **options)]


def assign(rig, count=1):
    plan = Plan((Assignment(rig.session, "q", "q", count),))
    return list(rig.store.assign(rig.epoch, plan, rig.session).taken)


def costly_statements(rig, monkeypatch, operation):
    """Repeat the statements that an operation sends, and return those that read many index entries."""
    sent, rewrite = [], rig.store._database.rewrite
    with monkeypatch.context() as patch:
        patch.setattr(rig.store._database, "rewrite", lambda calls: sent.extend(new := rewrite(calls)) or new)
        operation()
    names = {text: name for name, text in rig.store._dialect.statements.items()}
    count = "SELECT sum(pg_stat_get_xact_tuples_returned(indexrelid))::bigint FROM pg_index"
    costly = set()
    for text, values in sent:
        if text in names and not names[text].startswith(("leader.hold", "changes.", "kv.claim")):
            with rig.store._database.write() as (connection, _):
                connection.rewrite = lambda calls: calls
                before, _, after = connection.run_each([(count, ()), (text, values), (count, ())])
                connection.run("ROLLBACK AND CHAIN")
            if after.fetchone()[0] - before.fetchone()[0] >= DEAD:
                costly.add(names[text])
    return costly


@pytest.mark.ci
def test_no_statement_on_a_jobs_path_passes_the_dead_rows(rig, monkeypatch):
    def run_jobs():
        run_tenants_job(rig, f"tenant-{rig.clock.boot}")
        rig.other.push([job(f"delayed-{rig.clock.boot}", delay_s=1.0, expires_s=60.0)])
        rig.other.push(serial(f"serial-{rig.clock.boot}", delay_s=1.0))
        rig.clock.advance(1.0)
        rig.leader.settle()
        rig.succeed(rig.session, *assign(rig))
        assert read_due(rig.store, rig.epoch)[0] == []
        assert rig.store.promote_due(rig.epoch, 10).moved == 1
        assert len(assign(rig)) == 1
        assert rig.store.assign(rig.epoch, Plan(backlogged=frozenset())).idle
        assert rig.store.assign(rig.epoch, Plan()).idle

    assert costly_statements(rig, monkeypatch, run_jobs) == set()
    rig.store._scan_bounds.lift()
    unbounded = costly_statements(rig, monkeypatch, run_jobs)
    assert unbounded >= {"feed.first", "leader.choose", "leader.held", "leader.next_due", "leader.next_expiry"}
    assert unbounded >= {"kv.in_lists", "kv.in_wait_list", "board.head"}


def test_each_bounded_form_is_listed_and_stands_for_a_statement():
    statements = postgresql_dialect("callboard_", "").statements
    assert {name for name in statements if f"bounded.{name}" in statements} == set(BOUNDED_FORMS)


def test_new_jobs_keep_their_order_whatever_their_priority(rig):
    rig.other.push([job("low", priority=-1), job("old")])
    rig.store.poll(rig.epoch)
    rig.other.push([job("new"), job("urgent", priority=5), job("delayed", priority=9, delay_s=1.0)])
    rig.store.poll(rig.epoch)
    rig.store.poll(rig.epoch)
    rig.other.push([job("newest", priority=7)])
    rig.clock.advance(1.0)
    rig.store.promote_due(rig.epoch, 10)
    assert rig.store.survey(rig.epoch, 10).ready == {"q": 6}
    assert ids(assign(rig, 4)) == ["delayed", "newest", "urgent", "old"]
    assert [view.held for view in rig.store.survey(rig.epoch, 10).sessions] == [4]
    assert ids(assign(rig, 9)) == ["new", "low"]


def test_a_retry_is_found_at_once_and_a_job_with_an_old_rank_by_the_next_poll(rig):
    rig.other.push([job("retried", max_attempts=2), job("released")])
    retried, released = assign(rig, 2)
    rig.clock.advance(60.0)
    for _ in range(3):
        rig.store.poll(rig.epoch)
    outcomes = [Outcome(retried.held, OutcomeKind.RETRY), Outcome(released.held, OutcomeKind.HANDED_BACK)]
    rig.other.finish(rig.session, outcomes)
    assert ids(assign(rig, 2)) == ["retried"]
    assert rig.store.poll(rig.epoch).ready
    assert ids(assign(rig, 2)) == ["released"]


@pytest.mark.ci
def test_a_tenants_job_that_commits_late_is_admitted_at_once(rig):
    with rig.db.transaction():
        rig.other.push(limited("late", keys=(), tenant="t"), connection=rig.db)
        for number in range(5):
            rig.clock.advance(1.0)
            run_tenants_job(rig, f"later-{number}")
            rig.store.poll(rig.epoch)
    rig.leader.settle()
    assert ids(assign(rig)) == ["late"]


@pytest.mark.ci
@pytest.mark.parametrize(("wait_list", "delay_s"), [(SERIAL_LIST, 0.0), (ADMIT_LATER, 1.0)], ids=["due", "delayed"])
def test_a_serial_job_that_commits_late_is_first_before_the_leader_has_read_the_feed(rig, wait_list, delay_s):
    with rig.db.transaction():
        rig.other.push(serial("late", delay_s=delay_s), connection=rig.db)
        rig.clock.advance(5.0)
        rig.other.push(serial("second", delay_s=delay_s))
        for _ in range(3):
            first_waiters(rig.store, wait_list, 9)
            rig.store.poll(rig.epoch)
    assert ids(first_waiters(rig.store, wait_list, 9)) == ["late", "second"]


def test_a_wake_up_is_found_at_once_and_one_that_commits_late_by_the_next_poll(rig):
    rig.other.apply_changes([Change([put_call(WakeRequest("a", "go"), -5_000)])])
    assert rig.store.poll(rig.epoch).has_changes
    rig.other.apply_changes([Change([put_call(WakeRequest("b", "go"))])])
    assert len(read_feed(rig.store, rig.epoch, 10).calls) == 2


def test_a_saga_beyond_the_horizon_is_not_overlooked(rig):
    rig.other.apply_changes([Change([put_saga("near", 1_000, b""), put_saga("far", 900_000, b"")])])
    due_ms = rig.store.store_now_ms() + 900_000
    assert read_due(rig.store, rig.epoch)[0] == []
    rig.other.apply_changes([Change([put_saga("near", 999_000)])])
    assert rig.store.store_now_ms() < read_feed(rig.store, rig.epoch, 10).saga_ms < due_ms
    rig.clock.advance(900.0)
    assert read_feed(rig.store, rig.epoch, 10).saga_ms == due_ms


def test_an_expired_job_is_not_assigned(rig):
    rig.other.push([job("a", expires_s=1.0)])
    rig.clock.advance(2.0)
    assert (assign(rig), rig.state("a")) == ([], JobState.CANCELLED)


@pytest.mark.slow
@pytest.mark.parametrize("delay_s", [0.0, 1.0], ids=["assigned", "promoted"])
def test_one_burst_beside_a_writing_transaction_starts_the_bounds_within_three_polls(rig, monkeypatch, delay_s):
    monkeypatch.setattr(scan_bounds, "CHECK_S", CHECK_S)
    monkeypatch.setattr(scan_bounds, "OLD_S", OLD_S)
    monkeypatch.setattr(scan_bounds, "XID_MARGIN", XID_MARGIN)
    clock = SimpleNamespace(now_s=100.0)
    monkeypatch.setattr(scan_bounds, "time", SimpleNamespace(monotonic=lambda: clock.now_s))
    monkeypatch.setattr(scan_bounds, "CHECK_SCANS", 3)
    monkeypatch.setattr(scan_bounds, "DEAD_ROWS_MAX", 6)
    rig.report.execute("COMMIT; BEGIN; SELECT txid_current()")
    rig.store._scan_bounds.reset()
    rig.other.push([job(name, delay_s=delay_s) for name in "abcdef"])
    rig.clock.advance(delay_s)
    assert (rig.store.promote_due(rig.epoch, 6).moved or len(assign(rig, 6))) == 6
    for _ in range(3):
        clock.now_s += 1.0
        rig.store.poll(rig.epoch)
    assert rig.store._scan_bounds.are_set


def test_a_snapshot_is_old_by_its_own_time_however_often_it_is_looked_at():
    snapshot, behind = SnapshotAge(), XID_MARGIN + 1
    assert not snapshot.is_old(0.0, 1_000, 0)
    looks = [snapshot.is_old(float(at_s), 1_000 + behind + at_s, behind + at_s) for at_s in range(1, 200)]
    assert looks == [at_s >= 1 + OLD_S for at_s in range(1, 200)]
    assert snapshot.is_old(200.0, 9_000, 9_000 - (1_000 + behind + 190)), (
        "the next oldest has been open for nine seconds"
    )
    assert not snapshot.is_old(201.0, 9_999, 999)


def test_a_snapshot_that_keeps_a_bursts_rows_is_old_at_its_second_look_and_stays_so():
    snapshot = SnapshotAge()
    snapshot.moved += DEAD_ROWS_MAX
    assert not snapshot.is_old(0.0, 1_010, 10), "it may have begun just now"
    assert all(snapshot.is_old(float(at_s), 1_010, 10) for at_s in range(1, 200))


def test_snapshots_that_keep_few_rows_are_not_old():
    snapshot = SnapshotAge()
    for at_s in range(20):  # each is open at two looks
        snapshot.moved += DEAD_ROWS_MAX // 3
        assert not snapshot.is_old(float(at_s), 1_000 * at_s, 1_500)
    assert not any(snapshot.is_old(float(at_s), 30_000, XID_MARGIN) for at_s in range(20, 40))


def test_the_bounds_end_with_the_snapshot_and_with_the_polls(rig, monkeypatch):
    monkeypatch.setattr(scan_bounds, "LIFETIME_S", 0.0)
    rig.store.poll(rig.epoch)
    assert not rig.store._scan_bounds.are_set
    monkeypatch.setattr(scan_bounds, "LIFETIME_S", 600.0)
    rig.report.execute("COMMIT")

    def has_ended():  # a transaction of another database may hold the horizon for a moment
        rig.store.apply_changes([Change()], rig.epoch)
        return rig.store.poll(rig.epoch) and not rig.store._scan_bounds.are_set

    eventually(has_ended, WAIT_S, "scans are no longer bounded")


@pytest.mark.parametrize("open_transaction", ["3/7", "prepared"])
def test_the_feeds_bound_waits_for_transactions_that_may_hold_lower_numbers(open_transaction):
    feed = FeedBound()
    feed.last_read = 10
    assert feed.advance(None, ["3/7"]) == 1
    assert [feed.advance(None, [open_transaction]) for _ in range(3)] == [1, 1, 1]
    assert feed.advance(None, ["4/1"]) == 1, "it may have committed after this poll's snapshot"
    assert [feed.advance(first_live, []) for first_live in (5, 12, None)] == [5, 11, 11]
