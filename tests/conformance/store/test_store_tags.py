"""The index of tags: each way to push writes it, a search reads no more for other jobs, and it goes with its jobs."""

from __future__ import annotations

from collections import Counter
from types import SimpleNamespace
from typing import TYPE_CHECKING

import pytest
from durable_rig import Days

import callboard
from callboard import Unique, Workflow, result
from callboard.actors.admin.commands import execute
from callboard.actors.leader.pruner import Pruner
from callboard.core import tags
from callboard.core.config import NodeConfig
from callboard.core.errors import InvalidArgument
from callboard.core.kv.values import Change, InList, Put
from callboard.core.messages import PushJobs
from callboard.core.scheduling import debounce
from callboard.core.storage.batches import split_ref
from callboard.reads import jobs

if TYPE_CHECKING:
    from storekit import Rig

pytestmark = pytest.mark.store_agnostic


@callboard.job(name="tags.charge", tags=["customer:{customer}", "billing"])
def charge(customer: int = 0) -> int:
    return customer


@callboard.job(name="tags.plain")
def plain(number: int = 0) -> None:
    del number


@callboard.job(name="tags.adds")
def adds() -> None:
    callboard.current_job().workflow.add("late", charge.bind(8))


class Counted:
    """A store that records its calls, and how many jobs and entries it returns."""

    def __init__(self, store) -> None:
        self._store, self.calls, self.rows = store, Counter(), 0

    def __getattr__(self, name: str):
        found = getattr(self._store, name)
        if not callable(found):
            return found

        def call(*args, **more):
            self.calls[name] += 1
            answer = found(*args, **more)
            self.rows += (
                sum(map(len, answer.entries))
                if name == "read_entries"
                else len(answer)
                if name in {"jobs", "records"}
                else 0
            )
            return answer

        return call


@pytest.fixture
def days(rig: Rig, monkeypatch) -> Days:
    monkeypatch.setattr(jobs, "index_helps", lambda *_: True)  # else so few jobs are looked at one by one
    return Days(rig)


def found(days: Days, tag: str, **more) -> list[str]:
    return [job.id for job in days.queue.jobs(tag=tag, **more)]


def entries_in(rig: Rig) -> int:
    return sum(sum(rig.store.read_entries([], lengths_of=kind).lengths.values()) for kind in (tags.TAG, tags.TAGGED))


def test_each_way_to_push_writes_the_index(days: Days):
    queue, store = days.queue, days.rig.store
    one, given = queue.push(charge.bind(1)), queue.push(plain.bind(), tags=["Customer:2"])
    many = queue.push_many([*map(plain.bind, range(600)), *map(charge.bind, (3, 4, 3))])[600:]
    (reported,) = execute(store, PushJobs((queue.prepare(charge.bind(5), {}),))).ids
    last = queue.push(charge.bind(6), unique=Unique("six", debounce=1))
    days.rig.clock.advance(2)
    debounce.release_due(store, days.rig.epoch)
    assert [found(days, tag) for tag in ("customer:1", "Customer:2", "customer:3", "customer:5", "customer:6")] == [
        [one],
        [given],
        [many[2], many[0]],
        [reported],
        [last],
    ]
    assert found(days, "customer:2") == found(days, "customer:7") == []
    assert found(days, "billing") == [last, reported, *reversed(many), one]
    assert found(days, "billing", state="failed") == found(days, "billing", queue="other") == []


def test_a_workflow_and_its_jobs_are_found_also_those_that_are_added(days: Days):
    flow = days.queue.push(Workflow().add("pay", charge.bind(7)).add("more", adds.bind()), tags=["order:9"])
    days.work()
    assert [found(days, tag) for tag in ("order:9", "customer:7", "customer:8")] == [
        [flow],
        [f"{flow}~pay"],
        [f"{flow}~late"],
    ]
    assert days.queue.job(flow).tags == ("order:9",)
    with pytest.raises(InvalidArgument, match=r"its tag 'customer:\{customer\}' is made at the push"):
        days.queue.push(Workflow().add("a", plain.bind()).add("b", charge.bind(customer=result("a"))))


@pytest.mark.commit("redis")
def test_jobs_with_tags_of_their_arguments_share_a_batch(days: Days):
    ids = days.queue.push_many(map(charge.bind, range(3)))
    assert len({job_id[:-4] for job_id in ids}) == 1
    assert [days.queue.job(job_id).tags for job_id in ids] == [(f"customer:{n}", "billing") for n in range(3)]
    assert days.rig.place.name.endswith("memory") or len({split_ref(days.rig.record(one).ref)[0] for one in ids}) == 1


def test_jobs_without_tags_ask_nothing_of_the_index_and_a_search_reads_none_of_them(days: Days):
    wanted = days.queue.push(charge.bind(4711))
    store = days.queue.store = Counted(days.rig.store)
    days.queue.push(plain.bind(), headers={"t": "t"})
    days.queue.push_many(map(plain.bind, range(300)))
    assert set(store.calls) - {"push_in_turn"} == {"push"}
    days.queue.push_many(map(charge.bind, range(300)))
    store.rows = 0
    page = days.queue.jobs(tag="customer:4711")
    assert ([job.id for job in page], page.next, store.rows) == ([wanted], None, 2)


@pytest.mark.parametrize("limit", [1, 4, 100])
def test_pages_have_each_job_once_the_newest_first(days: Days, monkeypatch, limit):
    monkeypatch.setattr(tags, "_READ", 3)
    ids = [days.queue.push(charge.bind(n)) for n in range(5)] + days.queue.push_many(map(charge.bind, range(9)))
    days.rig.store.cancel(ids.pop(9))
    seen, before = [], None
    while not seen or before:
        page = days.queue.jobs(tag="billing", state="ready", limit=limit, before=before)
        seen, before = seen + [job.id for job in page], page.next
    assert seen == ids[::-1]
    assert found(days, "billing", before=ids[2]) == [ids[1], ids[0]]


def test_a_push_that_makes_no_job_adds_nothing(days: Days):
    holder = days.queue.push(charge.bind(1), id="once", unique="key")
    before = entries_in(days.rig)
    assert days.queue.push(charge.bind(1), id="once", unique="key") == holder
    assert days.queue.push(charge.bind(2), unique="key") == holder
    assert (entries_in(days.rig), found(days, "billing")) == (before, [holder])


def test_the_leader_removes_what_is_gone_and_nothing_else(days: Days):
    rig = days.rig
    parts = SimpleNamespace(store=rig.store, clock=rig.clock, config=NodeConfig("n", ()), emit=lambda *_, **__: None)
    pruner = Pruner(parts)

    def later(after_s: float) -> None:
        rig.clock.advance(after_s)
        for _ in range(3):
            pruner.prune(rig.epoch)
            rig.clock.advance(1)

    done, stays = days.queue.push_many([charge.bind(1), charge.bind(2)], queue="none")
    for number in range(6):
        days.queue.push(charge.bind(10 + number))
    rig.store.cancel(done)
    rig.store.purge("q")
    rig.clock.advance(1)
    rig.store.prune_finished()
    assert found(days, "billing") == [stays], "at once for who searches"
    later(tags.FIRST_CHECK_MS / 1000)
    assert (entries_in(rig), found(days, "billing"), found(days, "customer:2")) == (3, [stays], [stays])
    rig.store.purge("none")
    later(tags.CHECK_MAX_MS / 1000)
    assert entries_in(rig) == 0


def test_foreign_data_stops_neither_search_nor_leader(days: Days):
    rig, wanted = days.rig, days.queue.push(charge.bind(1))
    line = tags.lists_of(rig.store, "billing")[0]
    rig.store.apply_changes(
        [Change([Put(tags.TAG, "odd", b"\x05", line, -(1 << 51)), Put(tags.TAGGED, "odd", b"\x93\x90\x01\x02")])]
    )
    assert found(days, "billing") == [wanted]
    assert tags.sweep(rig.store, rig.epoch, 10)[0] == 0
    assert rig.store.read_entries([tags.ANY_DUE]).entries == ((),)


@pytest.mark.commit("sealed")
def test_no_tag_stands_in_clear_with_a_payload_key(days: Days):
    store = days.rig.store
    flow = days.queue.push(Workflow().add("pay", charge.bind(4711)), tags=["customer:4711"])
    inner = getattr(store, "_inner", store)
    lines = inner.read_entries([], lengths_of=tags.TAG).lengths
    assert "customer" not in repr(inner.read_entries([InList(tags.TAGGED), *(InList(tags.TAG, one) for one in lines)]))
    is_sealed = hasattr(store, "sealing")
    assert (b"customer" in inner.job(flow).body) is not is_sealed
    assert (tags.lists_of(inner, "customer:4711")[0] in lines) is not is_sealed, "nobody can try tags without the key"
    assert sorted(found(days, "customer:4711")) == [flow, f"{flow}~pay"]
