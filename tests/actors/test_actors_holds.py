"""Jobs that are paused by name, and retries that a circuit breaker holds, on real actors."""

from __future__ import annotations

import threading

import pytest
from kit import eventually

from callboard.actors.admin.commands import execute
from callboard.actors.leader import circuit_breakers, unroutable
from callboard.core.execution.failure_streaks import StreakLog
from callboard.core.execution.runs import EndKind, RunEnd
from callboard.core.leader import circuit_breaker
from callboard.core.leader.holds import was_held
from callboard.core.leader.stored_holds import read_held_names, read_holds, store_aliases
from callboard.core.messages import PauseName
from callboard.core.monitoring.versions import Started, record_version
from callboard.core.records import Backoff, ErrorRecord, JobState, NewJob
from callboard.core.storage.key_spec import KeySpec, pack_key_spec

pytestmark = pytest.mark.ci

NAMES = ("work", "mail", "mail@2", "post")
LOCK = pack_key_spec(KeySpec("default", ("account",)))
DOWN = ErrorRecord("ConnectionError", "the provider is down")


def order(bench, name, *, paused=True):
    return execute(bench.store, PauseName(name, paused), sleep=threading.Event().wait).text


def wait_held(bench, ids):
    eventually(lambda: all(map(was_held, bench.store.records(ids))), 20.0, f"{ids} are held")


def ids_of(prefix, count):
    return [f"{prefix}{n}" for n in range(count)]


@pytest.mark.commit
def test_a_pause_holds_one_name_in_every_queue_and_charges_nothing(bench):
    bench.node(queue="default,other", names=NAMES)
    assert order(bench, "mail") == ""
    bench.push(3, "a", name="mail")
    bench.push(3, "b", queue="other", name="mail@2")
    held = [*ids_of("a", 3), *ids_of("b", 3), *bench.push_batch(20, name="mail")]
    bench.push(5, "w")
    bench.wait_completed(5)
    wait_held(bench, held)
    assert {job.name for job in bench.runs} == {"work"}

    order(bench, "mail", paused=False)
    bench.wait_completed(31)
    assert {(job.attempts, job.losses) for job in bench.store.records(held)} == {(1, 0)}


def test_released_jobs_keep_their_places(bench):
    bench.node(slots=1, per_slot=1, names=NAMES)
    order(bench, "mail")
    bench.push(3, "early", name="mail")
    bench.push(1, "urgent", name="mail", priority=5)
    wait_held(bench, [*ids_of("early", 3), "urgent0"])
    gate = threading.Event()
    bench.handler = lambda _job: gate.wait(20.0) and None
    bench.push(1, "blocker")
    eventually(lambda: bench.store.job("blocker0").state is JobState.RUNNING, 10.0, "the slot is taken")
    bench.push(20, "late")
    order(bench, "mail", paused=False)
    eventually(lambda: not bench.store.unroutable_jobs().groups, 10.0, "they are released")
    prefetched = {job.id for job in bench.store.jobs(JobState.RUNNING, None, 100)}
    gate.set()
    bench.wait_completed(25)
    assert [job.id for job in bench.runs if job.id not in prefetched][:4] == ["urgent0", *ids_of("early", 3)]


def test_paused_jobs_hold_no_lock_and_return_to_it_in_order(bench):
    bench.node(names=NAMES)
    order(bench, "mail")
    bench.push(4, "m", name="mail", gate=LOCK)
    bench.push(2, "w", gate=LOCK)
    bench.wait_completed(2)
    bench.push(1, "last", name="mail", gate=LOCK)  # nobody waits for its key, so it keeps it
    wait_held(bench, [*ids_of("m", 4), "last0"])
    order(bench, "mail", paused=False)
    bench.wait_completed(7)
    assert [job.id for job in bench.runs] == ["w0", "w1", *ids_of("m", 4), "last0"]


def test_prefetched_jobs_do_not_start_after_the_pause_has_returned(bench):
    gate = threading.Event()
    bench.handler = lambda _job: gate.wait(20.0) and None
    bench.node(slots=1, per_slot=4, names=NAMES)
    bench.push(6, name="mail")
    eventually(lambda: bench.store.counts(["default"])[0].running > 1, 10.0, "jobs are prefetched")
    assert order(bench, "mail") == ""
    gate.set()
    wait_held(bench, ids_of("j", 6)[1:])
    bench.wait_completed(1)
    assert [job.id for job in bench.runs] == ["j0"]


def test_a_node_that_starts_later_obeys_a_pause_of_the_former_name(bench):
    order(bench, "post")
    store_aliases(bench.store, {"post": "mail"})
    bench.push(2, "old", name="post")
    bench.push(2, "new", name="mail")
    bench.node(names=NAMES)
    wait_held(bench, [*ids_of("old", 2), *ids_of("new", 2)])
    order(bench, "mail", paused=False)
    bench.wait_completed(4)


def test_a_leader_that_knows_no_holds_strands_no_job(bench, monkeypatch):
    monkeypatch.setattr(unroutable, "release_some", lambda _store, _epoch, found: (found, False))
    bench.node(names=NAMES)
    order(bench, "mail")
    bench.push(3, name="mail")
    eventually(lambda: len(bench.store.job("j2").history) > 1, 10.0, "it assigns them again")
    assert bench.runs == []
    order(bench, "mail", paused=False)
    bench.wait_completed(3)


class Provider:
    """Fails the mail jobs while it is down."""

    def __init__(self, bench):
        self.is_down = True
        self.end = {}
        self.retries = []
        self._bench = bench
        bench.handler = self._handle

    def _handle(self, job):
        if job.attempt > 1:
            self.retries.append(job.id)
        if self.is_down:
            raise RuntimeError(RunEnd(job.token, EndKind.RAISED, DOWN, **self.end))

    def open_breaker(self, node, jobs=12, **options):
        self._bench.push(jobs, name="mail", backoff=Backoff(2.0), **options)
        (event,) = node.events.wait("dispatcher.retries_held")
        assert (event["name"], event["error_kind"]) == ("mail", "ConnectionError")


@pytest.fixture
def provider(bench, monkeypatch):
    monkeypatch.setattr(circuit_breaker, "QUIET_MS", 200)
    monkeypatch.setattr(circuit_breaker, "FIRST_PAUSE_MS", 600_000)
    monkeypatch.setattr(circuit_breakers, "CHECK_S", 0.25)
    return Provider(bench)


@pytest.mark.parametrize("gate", [None, LOCK], ids=["plain", "with a key"])
def test_retries_wait_while_first_attempts_go_on_and_a_completion_releases_them(bench, provider, gate):
    node = bench.node(names=NAMES)
    provider.open_breaker(node, gate=gate)
    wait_held(bench, ids_of("j", 12))
    assert [str(one) for one in read_held_names(bench.store)] == [
        "mail jobs keep failing with ConnectionError, so their retries are held until one completes"
    ]
    assert provider.retries == []

    provider.is_down = False
    bench.push(1, "new", name="mail", gate=gate)
    bench.wait_completed(13)
    assert {job.attempts for job in bench.store.records(ids_of("j", 12))} == {2}
    assert read_held_names(bench.store) == ()


@pytest.mark.slow
@pytest.mark.parametrize("gate", [None, LOCK], ids=["plain", "with a key"])
def test_a_trial_has_the_most_attempts_left_and_its_completion_releases_the_rest(bench, provider, monkeypatch, gate):
    monkeypatch.setattr(circuit_breaker, "FIRST_PAUSE_MS", 4_000)
    monkeypatch.setattr(circuit_breaker, "PAUSE_MAX_MS", 1_500)
    node = bench.node(names=NAMES)
    bench.store.push([NewJob("patient", "mail", "default", b"", max_attempts=5, backoff=Backoff(2.0), gate=gate)])
    provider.open_breaker(node, gate=gate)
    eventually(lambda: len(provider.retries) >= 2, 30.0, "two trials")
    provider.is_down = False
    bench.wait_completed(13, 30.0)
    assert provider.retries[0] == "patient"
    assert {job.attempts for job in bench.store.records(ids_of("j", 12))} <= {2, 3}


def test_the_hold_outlasts_its_leader_and_an_operator_releases_it(bench, provider):
    first = bench.node(names=NAMES)
    provider.open_breaker(first)
    second = bench.node("n2", names=NAMES)
    first.stop(0.0)
    second.events.wait("dispatcher.term_begun")
    wait_held(bench, ids_of("j", 12))
    assert provider.retries == []
    provider.is_down = False
    order(bench, "mail", paused=False)
    bench.wait_completed(12)
    assert second.events.named("dispatcher.retries_held") == [], "the old failures count no more"


def test_a_new_version_of_the_app_is_tried_at_once(bench, provider):
    node = bench.node(names=NAMES)
    provider.open_breaker(node)
    wait_held(bench, ids_of("j", 12))
    provider.is_down = False
    (view,) = bench.store.sessions()
    record_version(bench.store, Started(view.info.boot_id, "n1", "app", "mended"), [view.info.boot_id])
    bench.wait_completed(12)


def test_a_job_that_has_lost_its_breaker_releases_the_held_ones_by_completing(bench, provider):
    first = bench.node(names=NAMES)
    provider.open_breaker(first)
    wait_held(bench, ids_of("j", 12))
    first.parts.breaker_names.clear()  # as on the new nodes of a deploy, during which an old one has opened it
    provider.is_down = False
    bench.push(1, "new", name="mail")
    bench.wait_completed(13)


def test_a_trial_whose_completion_no_node_reports_releases_the_rest(bench, provider, monkeypatch):
    monkeypatch.setattr(StreakLog, "completed", lambda *_, **__: None)  # as on a node of version 1
    node = bench.node(names=NAMES)
    provider.open_breaker(node)
    wait_held(bench, ids_of("j", 12))
    provider.is_down = False
    (view,) = bench.store.sessions()
    record_version(bench.store, Started(view.info.boot_id, "n1", "app", "rolled back"), [view.info.boot_id])
    bench.wait_completed(12)


def test_a_breaker_that_no_leader_renews_holds_nothing(bench, provider, monkeypatch):
    monkeypatch.setattr(circuit_breaker, "LEASE_MS", 3_000)
    node = bench.node(names=NAMES)
    provider.open_breaker(node)
    monkeypatch.setattr(circuit_breakers.CircuitBreakers, "check", lambda *_: 60.0)  # as a leader of version 1
    monkeypatch.setattr(unroutable, "release_some", lambda _store, _epoch, found: (found, False))
    provider.is_down = False
    bench.wait_completed(12)
    assert list(read_holds(bench.store).breakers) == ["mail"]


@pytest.mark.parametrize(
    ("name", "jobs", "end"),
    [("work", 12, {}), ("mail", 9, {}), ("mail", 12, {"asks_retry": True}), ("mail", 12, {"permanent": True})],
    ids=["no breaker", "nine jobs", "RetryLater", "permanent"],
)
def test_other_failures_hold_nothing(bench, provider, name, jobs, end):
    provider.end = end
    node = bench.node(names=NAMES)
    bench.push(jobs, name=name, max_attempts=2, backoff=Backoff(1.5))
    eventually(lambda: bench.store.counts(["default"])[0].failed == jobs, 20.0, "all use up their attempts")
    assert node.events.named("dispatcher.retries_held") == []
