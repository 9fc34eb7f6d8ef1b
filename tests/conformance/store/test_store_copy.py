"""`callboard copy` between stores: the target answers as the source would, and a doubtful copy is unusable."""

from __future__ import annotations

from contextlib import ExitStack, nullcontext, suppress
from dataclasses import replace
from functools import partial
from uuid import uuid4

import pytest
import redis
from batchkit import counting_id, done, drain, pack, push
from click.testing import CliRunner
from customerkit import ask, engine_with_files
from hypothesis import HealthCheck, Phase, settings
from hypothesis.stateful import rule, run_state_machine_as_test
from migrationkit import execute
from servers import shared
from storecontents import everything
from storekit import BOOM, Rig, ids, job
from storeplaces import PLACES, rigs
from storetwins import Twins

import callboard
from callboard.actors.leader.admission import AdmissionControl
from callboard.backends.store.migration import copy_redis, copying, run, sql_parts
from callboard.cli import copying as command
from callboard.cli.main import cli
from callboard.control.copying import copy_between
from callboard.core.errors import Conflict, QueueError, StoreError
from callboard.core.kv.values import ByIds, Change, InList, Put
from callboard.core.leader.stored_retention import read_settings, set_rule
from callboard.core.records import JobState, OutcomeKind, QueueLimits, UniqueUntil
from callboard.core.storage.retention import Retention, RetentionRule

KINDS = ("sqlite", "postgresql", "mariadb", "mysql", "redis")
each_kind = pytest.mark.parametrize("kind", KINDS)
slow_on_servers = pytest.mark.slow("postgresql", "mariadb", "mysql")


@pytest.fixture(autouse=True)
def _no_heartbeat_wait(monkeypatch):
    monkeypatch.setattr(run, "WATCH_MAX_S", 0.0)


@pytest.fixture
def empty(tmp_path):
    with ExitStack() as cleanup:
        yield partial(empty_rig, tmp_path, cleanup)


def empty_rig(folder, cleanup, kind) -> Rig:
    rig = rigs(PLACES[kind], folder, cleanup)
    if kind != "redis":  # made from one template, they would count as backups of each other
        execute(url_of(rig), f"UPDATE callboard_store SET store_id = '{uuid4().hex}'")  # noqa: S608 - hex
    return rig


def url_of(rig):
    return rig.place.address if "://" in rig.place.address else f"sqlite:///{rig.place.address}"


def copy(source, target, before=lambda _label: None):
    def bar(label, _total):
        before(label)
        return nullcontext(lambda _count: None)

    vars(target.clock).update(vars(source.clock))
    copy_between(url_of(source), url_of(target), lambda _line: None, bar)
    return target


def fill(rig):
    """Store jobs in each state, singly and in a split batch. Return the session that holds some."""
    rig.push("isolated")
    rig.lose("isolated", 2)
    rig.run_alone(rig.node("n2"), "isolated")
    session = rig.node(capacity=50)
    push(rig, job("no result"), pack(1, 30, bodies=[bytes([n]) * 300 for n in range(30)], expires_s=500.0))
    first, *taken = rig.run(session, 13)
    rig.store.finish(session, [done(first), *(done(one, one.id.encode()) for one in taken[:5])])
    rig.store.apply_changes([Change([Put("data", "splits", b"x", taken[2].id)], owner=taken[2].id)])
    rig.succeed(session, taken[5], OutcomeKind.FAILED, error=BOOM)
    rig.succeed(session, taken[6], OutcomeKind.RETRY, delay_s=9.0, error=BOOM)
    rig.mark_unroutable(session, taken[7])
    rig.store.cancel(taken[8].id)
    rig.assign(session, 3)
    push(
        rig,
        replace(job("large", priority=5, unique="key"), body=bytes(70_000)),
        job(counting_id(2, 1)),
        job("period", delay_s=50.0, unique="hourly", unique_until=UniqueUntil.PERIOD, unique_period_s=3_600.0),
        job("cancelled"),
        job("purged", "other"),
    )
    rig.store.cancel("cancelled")
    rig.store.purge("other")
    rig.store.set_paused("other", paused=True)
    rig.store.set_limits("other", QueueLimits(7, 2.0))
    rig.store.apply_changes([Change([Put("future", f"é {n}", bytes([n]), "a list", -n) for n in range(7)])])
    return session


def contents(rig):
    store = rig.store
    return (
        [store.jobs(state, None, 1_000) for state in JobState],
        store.counts(None),
        store.sessions(),
        store.read_entries([InList("future", "a list"), ByIds("data", ["splits"])]).entries,
    )


def later_replies(rig, session):
    store = rig.store
    rig.depose()
    replies = [
        rig.end(session),
        push(
            rig, job("twin", unique="key"), job("early", unique="hourly"), job("purged"), job("cancelled"), pack(2, 3)
        )[:2],
        ids(rig.get(rig.node("n3"), 4)),
    ]
    rig.clock.advance(600.0)
    store.promote_due(rig.epoch, 100)
    return (
        replies,
        ids(drain(rig)),
        store.prune_finished(),
        store.counts(None),
        store.read_entries([ByIds("data", ["splits"])]).entries,
    )


@pytest.mark.ci
@pytest.mark.commit("redis")
@slow_on_servers
@each_kind
@pytest.mark.parametrize("direction", ["to", "from"])
def test_target_answers_like_its_unchanged_source(kind, direction, empty, monkeypatch):
    monkeypatch.setattr(sql_parts, "BATCH_MAX_ROWS", 3)
    monkeypatch.setattr(copying, "WRITE_MAX_ENTRIES", 2)
    monkeypatch.setattr(copy_redis, "WRITE_MAX_BYTES", 100)
    source, target = map(empty, ("sqlite", kind) if direction == "to" else (kind, "sqlite"))
    session = fill(source)
    before = contents(source)
    copy(source, target)
    assert contents(source) == before
    assert contents(target) == before
    assert target.epoch.number > source.epoch.number
    assert later_replies(target, session) == later_replies(source, session)


@callboard.job(name="copy.pair", serial="pair:{key}")
def pair(key):
    return callboard.current_job().take_many(key, 2)


@pytest.mark.ci
def test_inboxes_keep_their_messages_and_wake_their_jobs(empty, tmp_path):
    engine = engine_with_files(empty("sqlite"), tmp_path)
    job_ids = [engine.queue.post(to, 1, id="first") for to in (engine.queue.push(pair.bind("own")), pair.bind("key"))]
    engine.work()
    engine = engine_with_files(copy(engine.rig, empty("redis")), tmp_path)
    for job_id in job_ids:
        engine.queue.post(job_id, 1, id="first")
        engine.queue.post(job_id, 2)
    engine.work()
    assert list(map(engine.result, job_ids)) == [[1, 2]] * 2


def test_round_trip_restores_every_redis_key_and_index(empty):
    fill(source := empty("redis"))
    target = copy(copy(source, empty("sqlite")), empty("redis"))
    with redis.Redis.from_url(shared.url("redis")) as admin:
        before, after = everything(source, admin), everything(target, admin)
    assert before.keys() <= after.keys()
    indexes = {key: value for key, value in before.items() if not isinstance(value, dict) or key == b"more"}
    assert {key: after[key] for key in indexes} == indexes


@pytest.mark.ci
@pytest.mark.commit("redis")
@slow_on_servers
@each_kind
def test_interrupted_copy_is_unusable_until_it_is_repeated(kind, empty):
    def interrupt(label):
        if label != "copying":
            raise KeyboardInterrupt

    source, target = empty("sqlite"), empty(kind)
    source.push("a", "b")
    running = target.another()
    with pytest.raises(KeyboardInterrupt):
        copy(source, target, interrupt)
    for use in (target.another, lambda: copy(target, empty("sqlite"))):
        with pytest.raises(StoreError, match="incomplete copy"):
            use()
    with pytest.raises(QueueError):
        running.push([job("c")])
    source.store.cancel("a")
    assert ids(copy(source, target).another().jobs(JobState.READY, None, 9)) == ["b"]


@pytest.mark.ci
@pytest.mark.commit("sqlite")
@slow_on_servers
@each_kind
def test_used_target_is_refused_and_left_alone(kind, empty):
    source, with_jobs, with_state = empty(kind), empty(kind), empty(kind)
    source.store.set_paused("q", paused=True)
    with_jobs.push("a")
    with_state.store.apply_changes([Change([Put("state", "key", b"1")])])
    for target, reason in ((with_jobs, "has jobs"), (with_state, "state"), (source, "the source itself")):
        before = contents(target)
        with pytest.raises(Conflict, match=reason):
            copy(source, target)
        assert contents(target) == before


@pytest.mark.parametrize("kind", ["sqlite", "redis"])
def test_second_copy_to_a_target_stops_the_first(kind, empty):
    first, second, target = empty("sqlite"), empty("sqlite"), empty(kind)
    first.push("a")
    second.push("b")
    with pytest.raises(Conflict, match="another `callboard copy`"):
        copy(first, target, lambda _label: copy(second, target))
    assert ids(drain(target)) == ["b"]


@pytest.mark.parametrize(("changed", "message"), [(0, "jobs changed during the copy"), (1, "jobs differ")])
def test_difference_leaves_the_target_locked(changed, message, empty):
    both = source, target = empty("sqlite"), empty("sqlite")
    source.push("a")
    with pytest.raises(QueueError, match=message):
        copy(
            *both,
            lambda label: (
                label == "copying" or execute(url_of(both[changed]), "UPDATE callboard_packs SET bodies = x'00'")
            ),
        )
    with pytest.raises(StoreError, match="incomplete copy"):
        target.another()


def test_malformed_batch_on_redis_is_named(empty):
    (source := empty("redis")).push("a")
    with redis.Redis.from_url(shared.url("redis")) as admin:
        admin.hset(source.store._key.removesuffix(b"store") + b"packs", "a", b"junk")
    with pytest.raises(StoreError, match=r"'a' in .*packs' can't be read"):
        copy(source, empty("sqlite"))


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("kind", ["postgresql", "mariadb", "redis"])
def test_random_operations_across_copies_match_the_memory_store(kind, tmp_path):
    class Copied(Twins):
        terms = 1

        @rule()
        def move_to_another_store(self):
            self.terms += 1
            moved = self.twins[1]
            moved.rig = copy(moved.rig, empty_rig(tmp_path, self.cleanup, "sqlite" if self.terms % 2 else kind))
            for twin in self.twins:
                twin.rig.depose(self.terms)
                twin.store, twin.admission_control, twin.late = twin.rig.store, AdmissionControl(twin.rig.store), []

    run_state_machine_as_test(
        Copied,
        settings=settings(
            max_examples=5,
            stateful_step_count=40,
            deadline=None,
            derandomize=True,
            phases=[Phase.generate],
            suppress_health_check=list(HealthCheck),
        ),
    )


@pytest.mark.slow
def test_open_approval_unfinished_fork_and_retention_go_on_after_a_copy(empty, tmp_path, monkeypatch):
    source = engine_with_files(empty("sqlite"), tmp_path)
    for name in ("open", "original"):
        source.queue.push(ask.bind(name), id=name, tenant="acme")
    source.work()
    source.queue.cancel("original")
    with monkeypatch.context() as patch, suppress(ZeroDivisionError):
        patch.setattr("callboard.core.durable.restarts._release", lambda *_: 1 / 0)
        source.queue.fork("original", id="fork")
    set_rule(source.rig.store, "q", None, RetentionRule(failed_max=7))
    source.rig.end(source.session)
    target = engine_with_files(copy(source.rig, empty("redis")), tmp_path)
    assert target.queue.approvals(tenant="acme") == source.queue.approvals()
    assert read_settings(target.rig.store) == read_settings(source.rig.store)
    target.queue.fork("original", id="fork")
    target.work()
    for approval in target.queue.approvals():
        target.queue.answer(approval, 1)
    target.work()
    assert [[*target.result(job_id)] for job_id in ("open", "fork")] == [["open", 1], ["original", 1]]


@pytest.mark.slow
def test_copy_warns_of_more_failed_jobs_than_redis_keeps(empty, monkeypatch):
    monkeypatch.setattr(command, "REDIS_RETENTION", Retention(failed_max=0))
    fill(source := empty("sqlite"))
    ran = CliRunner().invoke(
        cli,
        ["copy", "--store", url_of(source)],
        catch_exceptions=False,
        env={"CALLBOARD_TARGET": url_of(empty("redis"))},
    )
    assert "--failed-max" in ran.output
