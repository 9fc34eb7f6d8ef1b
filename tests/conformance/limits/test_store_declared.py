"""Limits from code beside operators' limits, through deploys and with clients that know only the latter."""

from __future__ import annotations

import pytest
from admissionkit import Leader, limited, stop
from declaredkit import spec, start

from callboard.control.commands import carry_out
from callboard.core.celery_broker import catalog
from callboard.core.codec import encode
from callboard.core.kv.kinds import DECLARED
from callboard.core.kv.values import Change, InList, Put
from callboard.core.limits.declared import limit_of_rate
from callboard.core.limits.start_permits import take_permits
from callboard.core.limits.stored_admission import LIMIT, limit_in, read_key_limits, set_key_limit
from callboard.core.limits.stored_declared import declared_keys, override_limit, read_sources, update_sources
from callboard.core.messages import SetKeyLimit, StopKey
from callboard.core.records import KeyLimit


def deploy(rig, running, key="k", app="shop"):
    return start(rig.store, app, spec(f"{app}:{app}_job", limits={key: KeyLimit(running)}))


def running(rig):
    return {row.key: row.limit.running for row in read_key_limits(rig.store) if row.limit}


def test_a_leader_admits_by_the_newest_declaration(rig):
    deploy(rig, 2, "account:*")
    rig.store.push([*limited(*"abcd", keys=("account:1",)), *limited(*"efgh", keys=("account:2",))])
    leader = Leader(rig)
    assert leader.settle() == 4
    deploy(rig, 3, "account:*")
    assert leader.settle() == 2
    entries = rig.store.read_entries([InList(DECLARED), InList(LIMIT)]).entries
    deploy(rig, 3, "account:*")
    assert rig.store.read_entries([InList(DECLARED), InList(LIMIT)]).entries == entries, "a restart writes nothing"


@pytest.mark.parametrize("had_rate", [False, True])
def test_a_job_admitted_before_its_key_had_a_rate_is_admitted_again(rig, had_rate):
    rated = spec("shop:charge", limits={"k": KeyLimit(None, 1, 60.0)})
    if had_rate:
        start(rig.store, "shop", rated)
    rig.store.push(limited("a"))
    Leader(rig).settle()
    start(rig.store, "shop", rated)
    assert bool(take_permits(rig.store, rig.get(rig.node(), 1)).refused) is not had_rate


@pytest.mark.parametrize("override", [2, 0, 9])
def test_an_override_outlasts_deploys_until_its_reset(rig, override):
    deploy(rig, 2)
    carry_out(rig.store, SetKeyLimit("k", override))
    assert deploy(rig, 3)["node.limit_overridden"]["declared"] == "3 at once"
    assert running(rig) == {"k": override}
    carry_out(rig.store, SetKeyLimit("k"))
    assert running(rig) == {"k": 3}
    deploy(rig, 4)
    assert running(rig) == {"k": 4}


def test_an_older_clients_limit_is_an_override(rig):
    set_key_limit(rig.store, "k", KeyLimit(7))
    deploy(rig, 2)
    assert running(rig) == {"k": 7}
    set_key_limit(rig.store, "k", None)
    deploy(rig, 2)
    assert running(rig) == {"k": 2}
    set_key_limit(rig.store, "k", KeyLimit(8))
    start(rig.store, "shop")
    assert (running(rig), declared_keys(rig.store)) == ({"k": 8}, [])


def test_an_override_during_a_start_is_not_lost(rig):
    deploy(rig, 2)

    def update(_key, sources):
        override_limit(rig.store, "k", KeyLimit(2))
        return sources._replace(code=KeyLimit(3))

    update_sources(rig.store, ["k"], update)
    assert read_sources(rig.store, ["k"])["k"][:2] == (KeyLimit(3), KeyLimit(2))


def test_a_deploy_starts_no_stopped_key(rig):
    deploy(rig, 2)
    stop(rig)
    deploy(rig, 3)
    ((entry,),) = rig.store.read_entries([InList(LIMIT)]).entries
    assert limit_in(entry.data) == (KeyLimit(3), True)
    carry_out(rig.store, StopKey("k", stopped=False))
    assert read_sources(rig.store, ["k"])["k"][:2] == (KeyLimit(3), None)


@pytest.mark.parametrize("user", ["waiting job", "admitted job", "old node"])
def test_a_renamed_key_keeps_its_limit_while_it_is_used(rig, user):
    deploy(rig, 2)
    if user == "old node":
        rig.node()
    else:
        rig.store.push(limited("a"))
    if user == "admitted job":
        Leader(rig).settle()
    deploy(rig, 3, "new")
    assert running(rig) == {"k": 2, "new": 3}
    carry_out(rig.store, SetKeyLimit("k"))
    assert (running(rig), declared_keys(rig.store)) == ({"new": 3}, ["new"])


@pytest.mark.parametrize(("declared", "plain"), [("k", "k"), ("k*", "k1"), ("k1", "k{id}")])
def test_a_key_that_becomes_plain_loses_its_limit_at_once(rig, declared, plain):
    deploy(rig, 2, declared)
    rig.node()
    start(rig.store, "shop", spec("shop:shop_job", keys=[plain]))
    assert running(rig) == {}


def test_two_apps_declare_one_key(rig):
    deploy(rig, 2)
    assert "2 at once by job shop_job" in deploy(rig, 3, app="blog")["node.declaration_warning"]["text"]
    assert running(rig) == {"k": 3}
    start(rig.store, "blog")
    assert running(rig) == {"k": 2}


@pytest.mark.parametrize("data", [b"\xc1", encode({"a": 1}), encode([["x"], None, []])])
def test_malformed_sources_leave_the_limit(rig, data):
    deploy(rig, 2)
    rig.store.apply_changes([Change([Put(DECLARED, "k", data)])])
    assert deploy(rig, 3)["node.limit_overridden"]["limit"] == "2 at once"


def start_worker(rig, rate):
    catalog.write_options(rig.store, {"work": catalog.TaskOptions(rate=rate)})


def task_limit(rig):
    """The limit of the task's next job, or None if that gets no key."""
    (row,) = read_key_limits(rig.store)
    return row.limit if catalog.read_options(rig.store, ["work"])["work"].rate else None


def start_old_worker(rig, rate):
    set_key_limit(rig.store, "rate:work", limit_of_rate(rate))
    rig.store.apply_changes([Change([Put(catalog.CATALOG, "work", encode(catalog.TaskOptions(rate=rate)), "tasks")])])


@pytest.mark.parametrize("rate", [0.0, 10.0])
def test_an_operators_rate_of_a_celery_task_outlasts_workers(rig, rate):
    start_worker(rig, rate)
    options = catalog.TaskOptions(rate=rate)
    catalog.override_rate(rig.store, "work", options, 0.5, lambda key, limit: override_limit(rig.store, key, limit))
    assert task_limit(rig) == KeyLimit(None, 1, 2.0)
    start_worker(rig, rate)
    start(rig.store, "shop", spec("shop:work"))
    assert task_limit(rig) == KeyLimit(None, 1, 2.0)
    start_old_worker(rig, rate)
    start_worker(rig, rate)
    assert task_limit(rig) == KeyLimit(None, 1, 2.0)
    carry_out(rig.store, SetKeyLimit("rate:work"))
    assert task_limit(rig) == limit_of_rate(rate)
    start_worker(rig, 0.0)
    assert task_limit(rig) is None


def test_the_rate_that_an_older_worker_stored_is_no_override(rig):
    start_old_worker(rig, 2.0)
    start_worker(rig, 10.0)
    assert task_limit(rig) == KeyLimit(None, 5, 0.5)
