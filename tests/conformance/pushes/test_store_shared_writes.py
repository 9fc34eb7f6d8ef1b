"""Concurrent pushes share a write, and each keeps its own outcome."""

from __future__ import annotations

import asyncio
import gc
import os
import signal
import sys
import threading
import weakref
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from contextvars import Context, ContextVar
from functools import partial
from itertools import count
from unittest.mock import Mock
from urllib.parse import urlsplit

import pytest
from apikit import api_key, bearer, make_api  # noqa: F401 - fixtures
from asgikit import Http
from kit import eventually
from postgresqlkit import edit
from servers.proxy import BACK, Proxy, through
from sqlalchemy import NullPool, create_engine

import callboard
from callboard import testing
from callboard.backends import handoff
from callboard.backends.store.lock_waits import waits_briefly
from callboard.core.body import read_body
from callboard.core.definitions.hooks import hooks
from callboard.core.errors import InvalidArgument, PushOutcomeUnknown, QueueFull, StoreUnavailable, WriteOutcomeUnknown
from callboard.core.records import QueueLimits
from callboard.core.storage import shared_calls
from callboard.pushes import shared_writes
from callboard.pushes.shared_writes import push_one, writes_of

WAIT_S = 30.0
in_memory = pytest.mark.parametrize("rig", ["memory"], indirect=True)
both = pytest.mark.parametrize("way", ["thread", "task"])
user = ContextVar("user", default="nobody")


@callboard.job(name="shared.note")
def note(text: str = "") -> None: ...


class Program:
    """A queue whose first write is held, so that pushes gather behind it. `writes` has the sizes of the others."""

    def __init__(self, store, threads):
        self.queue, self.threads = callboard.Queue(store, ""), threads
        self.writes, self.write = [], store.push
        self._push, self._begun, self._go = store.push, threading.Event(), threading.Event()
        store.push = self._record

    def _record(self, jobs):
        if jobs[0].queue != "held":
            self.writes.append(len(jobs))
            return self.write(jobs)
        receipt = self._push(jobs)
        self._begun.set()
        assert self._go.wait(2 * WAIT_S)
        return receipt

    @contextmanager
    def held(self):
        self._begun.clear()
        self._go.clear()
        writes_of(self.queue.store)._busy_until_s = float("inf")
        first = self.threads.submit(self.queue.push, note.bind(), queue="held")
        assert self._begun.wait(WAIT_S)
        try:
            yield
        finally:
            self._go.set()
            first.result(WAIT_S)

    def push(self, text="", way="task", **options):
        """Return a call that pushes. Each task has an event loop of its own."""
        if way == "thread":
            return partial(self.queue.push, note.bind(text), **options)
        return lambda: asyncio.run(self.queue.apush(note.bind(text), **options))

    def start(self, *calls):
        futures = []
        with self.held():
            for call in calls:
                futures.append(self.threads.submit(call))
                eventually(lambda: len(writes_of(self.queue.store)._queued) == len(futures), WAIT_S, "it is queued")
            assert not any(future.done() for future in futures)
        return futures

    def together(self, *calls):
        return [future.exception(WAIT_S) or future.result() for future in self.start(*calls)]

    def texts(self, **conditions):
        return [job.arguments["text"] for job in self.queue.jobs(queue="default", **conditions)][::-1]


@pytest.fixture
def program(rig, monkeypatch):
    monkeypatch.setattr(shared_calls, "OVERLAP_S", 3_600)
    monkeypatch.setattr(shared_calls, "OVERLAP_MAX_S", 3_600)
    monkeypatch.setattr(shared_writes, "BUSY_S", 3_600)
    with ThreadPoolExecutor(16) as threads:
        yield Program(rig.store, threads)


def test_threads_and_event_loops_share_one_write_in_order(program):
    ids = program.together(
        program.push("a", serial="k"),
        program.push("b", "thread", serial="k"),
        program.push("c", tenant="t"),
        program.push("d", "thread", tags=["x"], delay=60),
    )
    assert program.writes == [4]
    assert [program.queue.job(one).arguments["text"] for one in ids] == program.texts() == list("abcd")
    assert program.texts(tag="x", state="delayed") == ["d"]


@pytest.mark.parametrize("rig", ["postgresql"], indirect=True)
@pytest.mark.parametrize("case", ["plain", "known id", "purged id", "aging", "full"])
def test_one_statement_stores_a_group_as_the_general_push_does(rig, case):
    jobs = [
        callboard.Queue(rig.store, "", "q").prepare(note.bind(), {"id": f"job-{9 - n}", **options})
        for n, options in enumerate(
            [
                {},
                {"priority": 5},
                {"delay": 9},
                {"serial": "k"},
                {"serial": "k"},
                {"tenant": "t"},
                {"limit": "l", "delay": 3},
                {"queue": "r"},
            ]
        )
    ]

    def push(twin, *, is_shared):
        twin.push("job-9" if "id" in case else "other")
        twin.push("another", queue="r")
        if case == "purged id":
            twin.store.purge("q")
        if limits := {"aging": QueueLimits(aging_s=7), "full": QueueLimits(max_depth=2)}.get(case):
            twin.another().set_queue("q", limits=limits)
        twin.store._bound.is_far, twin.store._push = lambda _: True, Mock(wraps=twin.store._push)
        waits_briefly.set(is_shared)
        with pytest.raises(QueueFull) if case == "full" else ExitStack():
            assert twin.store.push(jobs).new == len(jobs) - (case == "known id")
        assert twin.store._push.called != (is_shared and case == "plain")
        return (
            [one._replace(ref=0) for one in twin.store.jobs(None, None, 99)],
            twin.store.counts(),
            edit(twin.place.address, "SELECT id, state, data FROM callboard_news ORDER BY n"),
        )

    assert Context().run(push, rig, is_shared=True) == Context().run(push, rig.fresh(), is_shared=False)


@pytest.mark.ci
@pytest.mark.parametrize(("topic", "options"), [("leader", {}), ("flows", {"serial": "k"}), ("due", {"delay": 0.1})])
def test_a_shared_write_notifies_the_leader(rig, program, topic, options):
    program.queue.store.set_queue("held", paused=True)
    program.queue.push(note.bind(), delay=3_600)
    rig.poll()
    notified = [threading.Event(), threading.Event()]
    for store, event in zip((rig.store, rig.another()), notified, strict=True):
        store.listen(topic, event.set)
    program.together(*[program.push(**options)] * 2)
    assert all(event.wait(WAIT_S) for event in notified)


@in_memory
def test_a_lone_push_is_written_by_its_caller(program):
    write, writers = program.write, []
    program.write = lambda jobs: writers.append(threading.current_thread()) or write(jobs)
    for _ in range(3):
        program.queue.push(note.bind())
    assert writers == [threading.current_thread()] * 3


@in_memory
@pytest.mark.parametrize("way", ["thread", "task", "later", "http"])
def test_writes_are_shared_once_all_connections_are_in_use(program, make_api, way):  # noqa: F811
    write, go = program.write, threading.Event()
    program.write = lambda jobs: go.wait(WAIT_S) and write(jobs)
    with testing.as_default(program.queue):
        post = partial(Http(make_api()).post, "/v1/jobs", json={"job": "shared.note"}, headers=bearer(push=["*"]))
        call = {"http": post, "later": lambda: asyncio.run(program.queue.alater(60, note.bind()))}.get(
            way, program.push(way=way)
        )
        futures, queued = [], writes_of(program.queue.store)._queued
        for _ in range(12):
            futures.append(program.threads.submit(call))
            eventually(lambda: len(program.writes) + len(queued) == len(futures), WAIT_S, "it has arrived")
            eventually(lambda: len(program.writes) == min(len(futures), 9), WAIT_S, "its write has begun")
        go.set()
        assert all(future.result(WAIT_S) for future in futures)
    assert program.writes == [1] * 9 + [3]


@both
def test_duplicates_within_a_write_make_one_job(program, way):
    push = partial(program.push, way=way)
    push("old", id="old")()
    ids = program.together(
        push("a", id="a"),
        push("a2", id="a"),
        push("b", id="b", unique="k"),
        push("b2", unique="k"),
        push("old2", id="old"),
    )
    assert ids == ["a", "a", "b", "b", "old"]
    assert program.texts() == ["old", "a", "b"]


@pytest.mark.parametrize(("ids", "new", "alone"), [("bcb", [1, 1, 0], 1), ("bac", [1, 0, 1], 3)])
def test_an_exact_receipt_says_whose_job_is_new(program, ids, new, alone):
    queue = program.queue
    program.write([queue.prepare(note.bind("a"), {"id": "a"})])
    jobs = [queue.prepare(note.bind(one), {"id": one, "tags": ["x"]}) for one in ids]
    receipts = program.together(*(partial(push_one, queue.store, job, exact=True) for job in jobs))
    assert ([one.new for one in receipts], program.writes) == (new, [1] * alone)
    assert sorted(program.texts(tag="x")) == ["b", "c"]


@in_memory
def test_http_requests_share_a_write_and_keep_their_status(program, make_api):  # noqa: F811
    with testing.as_default(program.queue):
        api = make_api()

        def post(**more):
            return (
                Http(api)
                .post("/v1/jobs", json={"job": "shared.note", **more}, headers=bearer(push=["shared.*"]))
                .status_code
            )

        assert post(id="a") == post(id="old") == 201
        assert program.together(post, partial(post, id="a"), post, partial(post, id="b"), program.push(id="old")) == [
            201,
            200,
            201,
            201,
            "old",
        ]
    assert 3 in program.writes


@both
def test_a_full_queue_refuses_only_the_jobs_beyond_its_limit(program, way):
    program.queue.store.set_queue("small", limits=QueueLimits(max_depth=1))
    *small, _ = program.together(*[program.push(way=way, queue="small")] * 2, program.push("a", way, tags=["x"]))
    assert set(map(type, small)) == {str, QueueFull}
    assert program.texts(tag="x") == ["a"]


@in_memory
def test_invalid_and_special_jobs_leave_the_group(program):
    old = program.queue.push(note.bind("old"), unique=callboard.Unique("r", replace=True))
    bad, debounced, *_ = program.together(
        program.push(priority=1_000),
        program.push("later", unique=callboard.Unique("d", debounce=60)),
        program.push("a"),
        program.push("new", unique=callboard.Unique("r", replace=True)),
        program.push("x" * 40_000),
        program.push("b"),
    )
    assert isinstance(bad, InvalidArgument)
    assert (program.queue.job(old).state, program.queue.job(debounced).state) == ("cancelled", "delayed")
    assert program.writes == [2, 1]


@in_memory
def test_each_push_has_its_own_hooks_and_context(program, monkeypatch):
    seen, prepare = {}, program.queue.prepare

    @contextmanager
    def hook(push):
        push.headers["user"] = user.get()
        yield
        seen[user.get()] = read_body(program.queue.store.job(*push.ids).body).options["headers"]["user"]

    def as_user(name, way):
        user.set(name)
        return program.push(way=way)()

    with monkeypatch.context() as patch:
        patch.setattr(program.queue, "prepare", lambda _, *more: prepare(note.bind(user.get()), *more))
        program.together(partial(as_user, "ada", "task"), partial(as_user, "bob", "task"))
    assert program.texts() == ["ada", "bob"]
    monkeypatch.setattr(hooks, "around_push", (hook,))
    program.together(partial(as_user, "cy", "task"), partial(as_user, "di", "thread"))
    assert (seen["cy"], seen["di"], program.writes) == ("cy", "di", [2, 2])


@in_memory
def test_a_push_that_is_cancelled_while_queued_is_not_written(program):
    async def main():
        with program.held():
            tasks = [asyncio.create_task(program.queue.apush(note.bind(text))) for text in "abc"]
            await asyncio.sleep(0)
            tasks[0].cancel()
            await asyncio.wait(tasks[:1])
        await asyncio.gather(*tasks[1:])

    asyncio.run(main())
    assert program.texts() == ["b", "c"]


@in_memory
def test_a_loop_that_closes_during_the_write_stops_no_other(program):
    write, begun, closed = program.write, threading.Event(), threading.Event()
    program.write = lambda jobs: (begun.set(), closed.wait(WAIT_S), write(jobs))[-1]

    async def leave():
        task = asyncio.create_task(program.queue.apush(note.bind("a")))
        await asyncio.to_thread(begun.wait, WAIT_S)
        task.cancel()

    left, other = program.start(lambda: asyncio.run(leave()), program.push("b", id="b"))
    left.result(WAIT_S)
    assert not other.done()
    closed.set()
    assert other.result(WAIT_S) == "b"


@in_memory
def test_an_outage_is_raised_in_each_caller_after_one_try(program):
    def fail(_):
        raise StoreUnavailable("it restarts")

    program.write = fail
    errors = program.together(program.push(), program.push(way="thread"))
    assert [(type(one), str(one)) for one in set(errors)] == [(StoreUnavailable, "it restarts")] * 2
    assert program.writes == [2]


@in_memory
@pytest.mark.parametrize("lost", [WriteOutcomeUnknown("no reply"), PushOutcomeUnknown("no reply", ("a", "b"))])
def test_an_exact_write_without_a_reply_is_not_reported_as_unwritten(rig, program, monkeypatch, lost):
    write = rig.store.apply_changes

    def lose_reply(*args, **options):
        write(*args, **options)
        raise lost

    monkeypatch.setattr(rig.store, "apply_changes", lose_reply)
    jobs = [program.queue.prepare(note.bind(text), {"id": text}) for text in "ab"]
    errors = program.together(*(partial(push_one, rig.store, job, exact=True) for job in jobs))
    assert [type(error) for error in errors] == [PushOutcomeUnknown] * 2
    assert ([error.job_ids for error in errors], program.texts()) == ([("a",), ("b",)], ["a", "b"])


@pytest.mark.parametrize("rig", ["postgresql"], indirect=True)
@pytest.mark.parametrize("exact", [False, True])
def test_a_lost_reply_names_each_callers_own_job(rig, program, exact):
    url = rig.place.address
    with closing(Proxy(urlsplit(url).port)) as proxy, closing(callboard.connect(through(url, proxy.port))) as far:
        far.store._notify_before_commit = lambda *_: proxy.cut(BACK)
        program.write, rig.store.apply_changes = far.store.push, far.store.apply_changes
        futures = program.start(
            *(partial(push_one, rig.store, far.prepare(note.bind(), {"id": one}), exact=exact) for one in "ab")
        )
        eventually(lambda: rig.store.job("b"), WAIT_S, "the commit")
        proxy.lose_reply()
        errors = [future.exception(WAIT_S) for future in futures]
    assert [(type(one), one.job_ids) for one in errors] == [(PushOutcomeUnknown, (one,)) for one in "ab"]


@pytest.mark.ci
@pytest.mark.slow("mariadb")
@pytest.mark.parametrize("rig", ["postgresql", "mariadb"], indirect=True)
def test_an_id_in_an_open_transaction_holds_up_only_its_own_push(rig, program):
    url = rig.place.address.replace("postgresql:", "postgresql+psycopg:").replace("mariadb:", "mysql+pymysql:")
    with create_engine(url.partition("?")[0], poolclass=NullPool).begin() as connection:
        program.queue.push(note.bind("first"), id="a", connection=connection)
        blocked, free = program.start(program.push("second", id="a"), program.push("free", id="b"))
        assert free.result(WAIT_S) == "b"
    assert blocked.result(WAIT_S) == "a"
    assert program.texts() == ["first", "free"]


@in_memory
def test_a_stalled_write_is_overtaken(program, monkeypatch):
    monkeypatch.undo()
    with program.held():
        assert program.threads.submit(program.push(id="a")).result(WAIT_S) == "a"


def test_close_fails_the_queued_pushes(program):
    with program.held():
        futures = [program.threads.submit(program.push(way=way)) for way in ("thread", "task")]
        eventually(lambda: len(writes_of(program.queue.store)._queued) == 2, WAIT_S, "they are queued")
        program.queue.close()
    assert all(isinstance(future.exception(WAIT_S), StoreUnavailable) for future in futures)


@in_memory
@pytest.mark.parametrize("module", [handoff, shared_writes])
def test_without_threads_each_caller_writes_alone(program, monkeypatch, module):
    def refuse(*_):
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(module, "started", refuse)
    writes_of(program.queue.store)._busy_until_s = float("inf")
    assert program.queue.push(note.bind(), id="a") == "a"


@in_memory
@pytest.mark.parametrize("is_queued", [False, True])
def test_an_interrupt_at_any_point_holds_up_nobody(program, monkeypatch, is_queued):
    def interrupt(left, frame, event, _):
        if event in {"call", "c_return"} and frame.f_code.co_filename in files and next(left) == 0:
            raise KeyboardInterrupt

    files = {shared_writes.__file__, handoff.__file__}
    monkeypatch.undo()
    with program.held() if is_queued else ExitStack():
        for point in count():
            try:
                sys.setprofile(partial(interrupt, count(-point)))
                program.queue.push(note.bind())
                break
            except KeyboardInterrupt:
                assert program.threads.submit(program.push(way="thread")).result(WAIT_S)
            finally:
                sys.setprofile(None)
    assert point > 10
    assert not writes_of(program.queue.store)._callers


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
@pytest.mark.parametrize("rig", ["sqlite"], indirect=True)
def test_a_forked_child_neither_awaits_nor_writes_its_parents_pushes(program):
    with program.held():
        queued = program.threads.submit(program.push("parent", "thread"))
        eventually(lambda: writes_of(program.queue.store)._queued, WAIT_S, "it is queued")
        if not (pid := os.fork()):
            try:
                signal.alarm(int(WAIT_S))
                program.queue.push(note.bind("child"))
            finally:
                os._exit(0)
        os.waitpid(pid, 0)
        assert program.texts() == ["child"]
    assert queued.result(WAIT_S)


@pytest.mark.slow
@in_memory
def test_an_idle_program_keeps_no_thread(program, monkeypatch):
    monkeypatch.undo()
    with program.held():
        program.push()()
    writes = weakref.ref(writes_of._objects.pop(program.queue.store))
    eventually(lambda: gc.collect() >= 0 and writes() is None, WAIT_S, "its threads have ended")
