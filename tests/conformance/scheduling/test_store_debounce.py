"""Of many pushes the last one runs: real jobs' code on each store."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace
from typing import TYPE_CHECKING

import pytest
from durable_rig import Days

import callboard
from callboard import Unique
from callboard.actors.admin.commands import execute
from callboard.core.errors import CodecError, StaleEpoch
from callboard.core.kv.compare_and_set import ask_guard
from callboard.core.kv.kinds import DEBOUNCED, SCHEDULE_GUARD
from callboard.core.kv.values import ByIds, Change, Put
from callboard.core.messages import CancelJob, PurgeQueue
from callboard.core.records import CancelResult, NewJob, QueueLimits
from callboard.core.scheduling import debounce
from callboard.monitoring.why import reason_of

if TYPE_CHECKING:
    from storekit import Rig

pytestmark = pytest.mark.store_agnostic


@callboard.job(name="debounce.index", unique=Unique("index:{page}", debounce=30))
def index(page: str, text: str) -> str:
    del page  # it is for the key
    return text


@callboard.job(name="debounce.mail", unique=Unique("index:{page}", debounce=60))
def mail(page: str, text: str) -> str:
    del page
    return f"mail {text}"


class Debouncing(Days):
    def lead(self) -> None:
        debounce.release_due(self.rig.store, self.rig.epoch)
        super().lead()


class Overtaken:
    """A store on which something else happens just before the first write."""

    def __init__(self, store, meanwhile) -> None:
        self._store, self._meanwhile = store, [meanwhile]

    def __getattr__(self, name: str):
        if name == "apply_changes" and self._meanwhile:
            self._meanwhile.pop()()
        return getattr(self._store, name)


@pytest.fixture
def days(rig: Rig) -> Days:
    return Debouncing(rig)


def left(rig: Rig) -> int:
    return sum(
        sum(rig.store.read_entries([], lengths_of=kind).lengths.values()) for kind in (debounce.DEBOUNCE, DEBOUNCED)
    )


def test_the_last_push_runs_once_after_the_pause_and_reads_tell_the_truth(days: Days):
    job_id, other = days.queue.push(index.bind("a", "first")), days.queue.push(index.bind("b", "other"))
    assert days.work(20) == 0
    assert days.queue.push(index.bind("a", "last"), priority=5) == job_id != other
    view = days.queue.job(job_id)
    assert (view.state, view.name, view.arguments["text"], view.priority) == ("delayed", "debounce.index", "last", 5)
    assert (view.due_at - view.pushed_at).total_seconds() == pytest.approx(50, abs=0.01)
    with pytest.raises(callboard.ResultTimeout, match="delayed"):
        days.result(job_id)
    with pytest.raises(callboard.ResultTimeout):
        days.queue.results([job_id], timeout=0, return_exceptions=True)
    assert (days.work(29), days.result(other)) == (1, "other")
    assert (days.work(2), days.result(job_id)) == (1, "last")
    assert (days.work(600), left(days.rig)) == (0, 0)
    assert days.queue.push(index.bind("a", "next")) != job_id


def test_debounce_delays_at_most_ten_times_its_period(days: Days):
    ids = set()
    for n in range(11):
        assert days.work(29 if n else 0) == 0
        ids.add(days.queue.push(index.bind("a", str(n))))
    assert (days.work(9), days.work(2)) == (0, 1)
    assert [days.result(job_id) for job_id in ids] == ["10"]


def test_a_push_that_overtakes_the_leader_is_not_lost(days: Days):
    job_id, rig = days.queue.push(index.bind("a", "first")), days.rig
    rig.clock.advance(31)
    debounce.release_due(Overtaken(rig.store, lambda: days.queue.push(index.bind("a", "last"))), rig.epoch)
    assert (days.work(), days.work(31), days.result(job_id)) == (0, 1, "last")


def test_a_push_that_the_leader_overtakes_is_the_first_of_the_next_job(days: Days):
    first = days.queue.push(index.bind("a", "first"))
    days.rig.clock.advance(31)
    second = callboard.Queue(Overtaken(days.rig.store, days.lead), "memory://", "q").push(index.bind("a", "second"))
    assert (days.work(31), days.result(first), days.result(second)) == (2, "first", "second")


def test_pushes_at_one_time_get_one_id(days: Days):
    with ThreadPoolExecutor(4) as pool:
        ids = set(pool.map(lambda n: days.queue.push(index.bind("a", str(n))), range(12)))
    assert (len(ids), days.work(31), left(days.rig)) == (1, 1, 0)


def test_only_who_leads_pushes_it(days: Days):
    job_id, rig = days.queue.push(index.bind("a", "text")), days.rig
    old = rig.depose()
    rig.clock.advance(31)
    with pytest.raises(StaleEpoch):
        debounce.release_due(rig.store, old)
    assert days.queue.job(job_id).state == "delayed"
    debounce.release_due(rig.store, rig.epoch)
    assert days.queue.job(job_id).state == "ready"


def test_leader_is_notified_only_of_new_or_earlier_jobs(days: Days):
    def reported(page: str, **options) -> bool:
        before = days.rig.store.read_entries([ask_guard(SCHEDULE_GUARD)]).entries
        days.queue.push(index.bind(page, ""), **options)
        return days.rig.store.read_entries([ask_guard(SCHEDULE_GUARD)]).entries != before

    assert [reported("a"), reported("a"), reported("b"), reported("b", unique=Unique("index:b", debounce=1))] == [
        True,
        False,
        True,
        True,
    ]
    assert debounce.release_due(days.rig.store, days.rig.epoch).next_s == pytest.approx(1, abs=0.01)


def test_a_cancelled_one_never_runs_and_says_so(days: Days):
    job_id = days.queue.push(index.bind("a", "text"))
    assert execute(days.rig.store, CancelJob(job_id)).count == CancelResult.CANCELLED
    assert (days.queue.job(job_id).state, days.work(600), left(days.rig)) == ("cancelled", 0, 0)
    with pytest.raises(callboard.JobFailed, match="cancelled"):
        days.result(job_id)
    with pytest.raises(callboard.NotFound):
        execute(days.rig.store, CancelJob("nobody"))


def test_a_purge_takes_those_of_its_queue(days: Days):
    gone, stays = days.queue.push(index.bind("a", ""), queue="other"), days.queue.push(index.bind("b", "stays"))
    assert execute(days.rig.store, PurgeQueue("other")).count == 1
    with pytest.raises(callboard.NotFound):
        days.queue.job(gone)
    assert (days.work(31), days.result(stays), left(days.rig)) == (1, "stays", 0)


def test_a_purge_spares_those_that_came_after_its_time(days: Days):
    days.queue.push(index.bind("a", ""))
    until_ms = days.rig.store.store_now_ms()
    days.rig.clock.advance(1)
    stays = days.queue.push(index.bind("b", "stays"))
    assert execute(days.rig.store, PurgeQueue(days.queue.job(stays).queue, until_ms)).count == 1
    assert (days.work(31), days.result(stays)) == (1, "stays")


def test_refused_or_damaged_job_blocks_no_other(days: Days):
    rig = days.rig
    rig.store.set_limits("full", QueueLimits(1, None))
    rig.push("there", queue="full")
    waits, called_off = (days.queue.push(index.bind(page, ""), queue="full") for page in "ab")
    damaged, other = days.queue.push(index.bind("c", "")), days.queue.push(index.bind("d", "runs"))
    rig.store.apply_changes([Change([Put(DEBOUNCED, damaged, b"\x07", "index:c")])])
    assert execute(rig.store, CancelJob(called_off)).count == CancelResult.CANCELLED
    rig.clock.advance(31)
    stuck = debounce.release_due(rig.store, rig.epoch).stuck
    assert {key: type(error) for key, error in stuck.items()} == {"index:a": callboard.QueueFull, "index:c": CodecError}
    assert (days.work(), days.result(other)) == (1, "runs")
    rig.store.cancel("there")
    days.work(6)
    assert days.queue.job(waits).state == "ready"


def test_with_a_payload_key_its_arguments_are_sealed(days: Days):
    job_id, store = days.queue.push(index.bind("a", "a secret")), days.rig.store
    ((kept,),) = getattr(store, "_inner", store).read_entries([ByIds(DEBOUNCED, [job_id])]).entries
    assert (b"a secret" in kept.data) is not hasattr(store, "sealing")


def test_another_job_with_the_same_key_is_debounced_by_itself(days: Days):
    first, other = days.queue.push(index.bind("a", "1")), days.queue.push(mail.bind("a", "1"))
    assert (days.queue.push(index.bind("a", "2")), days.queue.push(mail.bind("a", "2"))) == (first, other)
    assert debounce.find_job(days.rig.store, other).unique == "index:a"
    assert (days.work(31), days.result(first)) == (1, "2")
    assert days.queue.push(mail.bind("a", "3")) == other, "also when the first job has left the key"
    assert (days.work(61), days.result(other), left(days.rig)) == (1, "mail 3", 0)


def test_a_job_is_not_debounced_twice_when_another_leaves_the_key_meanwhile(days: Days):
    days.queue.push(index.bind("a", ""))
    days.rig.clock.advance(31)
    ids = []

    def meanwhile():
        days.lead()
        ids.append(days.queue.push(mail.bind("a", "first")))

    assert [callboard.Queue(Overtaken(days.rig.store, meanwhile), "memory://", "q").push(mail.bind("a", "last"))] == ids


def test_send_and_why_explain_a_debounced_jobs_wait(days: Days):
    rig, job_id = days.rig, days.queue.push(index.bind("a", ""), queue="full")
    with pytest.raises(callboard.NotFound, match=r"still being debounced.* due in \d+"):
        days.queue.send(job_id, "go")
    client = SimpleNamespace(store=rig.store, living=rig.store.sessions, _keys=None)
    assert "is full" not in reason_of(client, debounce.find_job(rig.store, job_id)).sentence
    rig.store.set_limits("full", QueueLimits(1, None))
    rig.push("there", queue="full")
    assert "queue full is full" in reason_of(client, debounce.find_job(rig.store, job_id)).sentence
    rig.store.cancel("there")
    rig.clock.advance(31)
    debounce.release_due(rig.store, rig.epoch)
    assert days.queue.send(job_id, "go")


def request(store, name: str) -> str:
    return debounce.push(store, "key", NewJob(name, "save", "default", name.encode()), 30.0, request_id=name)


def test_repeated_request_changes_nothing_even_after_the_job_is_due(rig: Rig) -> None:
    late = Overtaken(rig.store, lambda: [request(rig.store, name) for name in ("old", "new")])
    assert request(late, "old") == "old"
    rig.clock.advance(31)
    debounce.release_due(rig.store, rig.epoch)
    assert request(rig.store, "new") == "old"
    assert (rig.store.job("old").body, left(rig)) == (b"new", 0)


def test_later_request_deletes_the_expired_ones(rig: Rig) -> None:
    request(rig.store, "old")
    rig.clock.advance(301 + debounce.REQUEST_TTL_MS / 1000)
    request(rig.store, "new")
    assert [one.id for one in rig.store.read_entries([ByIds(debounce.REQUEST, ["old", "new"])]).entries[0]] == ["new"]
