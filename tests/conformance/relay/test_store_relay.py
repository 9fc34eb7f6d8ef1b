"""Store calls through a node: their results and errors, shared commits, and the limit on concurrent calls."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from enum import StrEnum

import pytest
from batchkit import pack
from kit import eventually
from storekit import job

from callboard.backends.durable.step_history import StepHistory, jobs_come_from
from callboard.backends.notifier import SubscriptionHandle
from callboard.backends.relay import commits, server, wire
from callboard.backends.relay.store import RelayStore
from callboard.backends.store.sql.kv import KvPart
from callboard.backends.system import readable
from callboard.backends.system.common import socket_pair
from callboard.core.durable.history import load_history
from callboard.core.errors import (
    NotFound,
    PushOutcomeUnknown,
    StaleToken,
    StoreError,
    StoreUnavailable,
    TimeLimitExceeded,
)
from callboard.core.execution.run_entries import put_steps, watched_id
from callboard.core.kv.groups import SHARES_MAX_BYTES
from callboard.core.kv.kinds import STEP
from callboard.core.kv.values import ABSENT, ByIds, Change, Drop, Expect, Put
from callboard.core.records import JobState, ListHead, NewJobs

WAIT_S = 60
JOBS = 8
in_memory = pytest.mark.parametrize("rig", ["memory"], indirect=True)


class Relay:
    """Both ends of a relay, with lanes that are one call wide."""

    def __init__(self, rig, monkeypatch, threads):
        self.rig, self.monkeypatch, self.threads = rig, monkeypatch, threads
        self.sizes, self.fault, self.go = [], None, threading.Event()
        self.server = server.RelayServer(rig.store, 3)
        monkeypatch.setattr(RelayStore, "_connect", lambda _store: self.connect())
        self.store = RelayStore("", b"", lambda: pytest.fail("the worker process has opened the store"))

    def connect(self):
        ours, theirs = socket_pair()
        self.server.adopt(theirs)
        connection = wire.Connection(ours, wire.REPLY_MAX_BYTES)
        connection.receive()
        return connection

    def hold_first(self, name):
        """Let the first call of this operation hang, so that the others wait together."""
        operation = getattr(self.rig.store, name)

        def call(items, *args, **options):
            self.sizes.append(len(items))
            if len(self.sizes) == 1:
                assert self.go.wait(WAIT_S)
            elif self.fault is not None and any(one.run[0] == f"job-{JOBS - 1}" for one in items[::2]):
                raise self.fault
            return operation(items, *args, **options)

        self.monkeypatch.setattr(self.rig.store, name, call)

    def arrived(self):
        shared = list(self.server._commits._new) if self.server._commits and self.sizes else []
        unread = sum(bool(one._buffer or readable(0.0, one.sock.fileno())) for one in shared)
        return len(self.sizes) + len(self.server.reads.waiting) + len(self.server.writes.waiting) + unread

    def start(self, function, *args, **options):
        before, future = self.arrived(), self.threads.submit(function, *args, **options)
        eventually(lambda: self.arrived() > before, WAIT_S, "the call has arrived")
        return future

    def running_jobs(self):
        self.rig.push(*(f"job-{n}" for n in range(JOBS)))
        return list(self.rig.run(self.rig.node(), JOBS))

    def store_steps(self, jobs, last_data=b"last"):
        """Return for each job True, or the class of its error."""

        def write(taken, data):
            history = StepHistory(taken.id, taken.token)
            history.read()
            history.add("step", data)
            history.write()
            return load_history(self.rig.store, taken.id)["step"] == data

        self.hold_first("apply_changes")
        with jobs_come_from(self.store):
            writes = [self.start(write, one, last_data if one is jobs[-1] else one.id.encode()) for one in jobs]
            self.go.set()
            return [type(one.exception()) if one.exception() else one.result() for one in writes]


@pytest.fixture
def relay(rig, monkeypatch):
    monkeypatch.setattr(commits, "STALL_S", WAIT_S)
    monkeypatch.setattr(server, "STALL_S", WAIT_S)
    monkeypatch.setattr(server, "_RECENT_S", WAIT_S)
    with ThreadPoolExecutor(JOBS) as threads:
        made = Relay(rig, monkeypatch, threads)
        with closing(made.server), closing(made.store):
            yield made
            made.go.set()
    eventually(lambda: not made.server._sockets, WAIT_S, "the node's threads have ended")
    eventually(lambda: not (made.server._commits and made.server._commits._connections), WAIT_S, "all are closed")


def claim(entry_id):
    return [Change([Put("a", entry_id, entry_id.encode())], [Expect("a", entry_id, ABSENT)])]


def test_every_read_returns_the_records_of_the_store(relay):
    relay.running_jobs()
    assert relay.store.push(NewJobs([pack(1, 3), job("single", queue=StrEnum("Queues", "q").q)])).new == 4
    arguments = {
        "in_order": (JobState.READY, "q", 2),
        "job": ("job-1",),
        "job_states": (["single"],),
        "jobs": (None, None, 20),
        "read_entries": ([ByIds("a", ["b"])],),
        "records": (["single"],),
        "read_wait_lists": ([ListHead("q", 5)],),
        "workflows": (JobState.WAITING, 5),
    }
    for name in wire.READS:
        ours, direct = (getattr(store, name)(*arguments.get(name, ())) for store in (relay.store, relay.rig.store))
        assert (ours, type(ours)) == (direct, type(direct)), name
    assert relay.store.job("job-1").state is JobState.RUNNING
    with pytest.raises(NotFound, match="nobody"):
        relay.store.cancel("nobody")


@pytest.mark.ci
def test_steps_share_a_commit_and_a_stale_run_is_refused_alone(relay):
    jobs = relay.running_jobs()
    jobs[4] = jobs[4]._replace(token=jobs[4].token._replace(epoch=99))
    assert relay.store_steps(jobs) == [True] * 4 + [StaleToken] + [True] * 3
    assert relay.sizes == [2, 2 * (JOBS - 1)]
    assert relay.server.shares_commits()
    assert load_history(relay.rig.store, jobs[4].id) == {}


@pytest.mark.ci
def test_shared_commit_reports_each_jobs_own_watcher(relay, monkeypatch):
    store, jobs, notified = relay.rig.store, relay.running_jobs(), []
    store.apply_changes([Change([put_steps(one.id, b"\x80")], run=(one.id, one.token)) for one in jobs[::2]])
    store.apply_changes([Change([Put(STEP, watched_id("job-5"), b"", "job-5")], owner="job-5")])
    monkeypatch.setattr(relay.store, "notify", notified.append)
    if relay.rig.place.name == "postgresql":
        monkeypatch.delattr(KvPart, "apply_changes")  # one statement does it
    assert relay.store_steps(jobs) == [True] * JOBS
    assert (relay.sizes, notified) == ([2, 2 * (JOBS - 1)], ["job-job-5"])


@in_memory
def test_large_step_has_its_own_commit(relay):
    assert relay.store_steps(relay.running_jobs(), bytes(SHARES_MAX_BYTES - 8)) == [True] * JOBS
    assert relay.sizes == [2, 2, 2 * (JOBS - 2)]


@in_memory
@pytest.mark.parametrize(("kind", "failing"), [(StoreUnavailable, JOBS - 1), (StoreError, 1)])
def test_outage_reaches_the_whole_group_and_another_error_only_its_cause(relay, kind, failing):
    relay.fault = kind("refused")
    assert relay.store_steps(relay.running_jobs()) == [True] * (JOBS - failing) + [kind] * failing


@in_memory
def test_writes_to_one_entry_share_no_commit(relay):
    relay.hold_first("apply_changes")
    writes = [relay.start(relay.store.apply_changes, claim(name), durable=True) for name in "abbc"]
    relay.go.set()
    assert [one.result().done for one in writes] == [(True,), (True,), (False,), (True,)]
    assert relay.sizes == [1, 2, 1]


@in_memory
def test_commit_waits_for_the_jobs_of_a_slow_commit(relay, monkeypatch):
    gather = commits.GroupCommit._gather
    monkeypatch.setattr(commits, "GATHER_MIN_S", 0)
    monkeypatch.setattr(commits.GroupCommit, "_gather", lambda self, answered, _: gather(self, answered, WAIT_S))
    relay.hold_first("apply_changes")
    writes = [relay.start(relay.store.apply_changes, claim(name), durable=True) for name in "abcd"]
    relay.go.set()
    assert all(one.result().done[0] for one in writes)
    first = relay.threads.submit(relay.store.apply_changes, claim("e"), durable=True)
    eventually(lambda: relay.server._commits._waiting, WAIT_S, "the first has arrived")
    assert relay.store.apply_changes(claim("f"), durable=True) == first.result()
    assert relay.sizes == [1, 3, 2]


@in_memory
def test_slow_commits_overlap(relay, monkeypatch):
    monkeypatch.setattr(commits, "SLOW_S", 0)
    monkeypatch.setattr(relay.server, "writes", None)
    relay.server._may_overlap = True
    for number in range(commits.SLOW_COMMITS):
        relay.store.apply_changes(claim(str(number)), durable=True)
    relay.hold_first("apply_changes")
    first = relay.threads.submit(relay.store.apply_changes, claim("a"), durable=True)
    eventually(lambda: relay.sizes, WAIT_S, "the first has begun")
    assert relay.store.apply_changes(claim("b"), durable=True).done == (True,)
    assert not first.done()


@in_memory
def test_last_write_of_an_entry_counts(relay):
    relay.store.apply_changes([Change([Drop("a", "kept"), Put("a", "kept", b"")])], durable=True)
    relay.store.apply_changes([Change([Put("a", "gone", b""), Drop("a", "gone")])], durable=True)
    assert [entry.id for entry in relay.store.read_entries([ByIds("a", ["kept", "gone"])]).entries[0]] == ["kept"]


def test_shared_write_keeps_all_its_fields():
    change = Change(
        [Put("a", "b", b"c", "d", 5, from_now=True), Put("a", "e", None), Drop("a", "f")],
        [Expect("a", "b", 7, unexpired=True)],
        run=("job", (1, 2)),
        notify=("topic",),
        owner="owner",
    )
    assert wire.decode_commit(wire.commit_request([change])[4:]) == [change]
    for name in set(Change._fields) - {"writes", "expects", "run", "notify", "owner", "fresh"}:
        assert wire.commit_request([change._replace(**{name: "x"})]) is None, name


@in_memory
@pytest.mark.parametrize(
    ("sockets_max", "put"),
    [(0, Put("a", "b", b"c")), (9, Put("a", "b", b"c", from_now=0))],
    ids=["no room", "other type"],
)
def test_declined_write_is_stored_alone(relay, monkeypatch, sockets_max, put):
    monkeypatch.setattr(commits, "SOCKETS_MAX", sockets_max)
    monkeypatch.delattr(commits.GroupCommit, "_commit")
    assert relay.store.apply_changes([Change([put])], durable=True).done == (True,)
    assert relay.store.read_entries([ByIds("a", ["b"])]).entries[0][0].data == b"c"


@in_memory
def test_half_sent_write_delays_no_other(relay):
    request = wire.commit_request(claim("a"))
    with closing(relay.connect()) as connection:
        connection.sock.sendall(wire.frame("commits") + request[:9])
        eventually(lambda: relay.server._commits, WAIT_S, "it has arrived")
        assert relay.store.apply_changes(claim("b"), durable=True).done == (True,)
        connection.sock.sendall(request[9:])
        assert wire.decode_commit_reply(connection.receive_body())[1].done == (True,)


@in_memory
def test_waiting_reads_share_a_call(relay):
    relay.store.apply_changes([*claim("a"), *claim("b"), *claim("c")])
    relay.hold_first("read_entries")
    reads = [relay.start(relay.store.read_entries, [ByIds("a", [name])]) for name in "abc"]
    relay.go.set()
    assert [one.result().entries[0][0].data for one in reads] == [b"a", b"b", b"c"]
    assert relay.sizes == [1, 2]


@in_memory
def test_blocked_commit_stops_neither_steps_nor_reads(relay, monkeypatch):
    relay.hold_first("apply_changes")
    monkeypatch.setattr(commits, "STALL_S", 0.01)
    blocked = relay.start(relay.store.apply_changes, claim("a"), durable=True)
    assert relay.store.apply_changes(claim("b"), durable=True).done == (True,)
    assert not relay.server.shares_commits()
    assert relay.store.job("nobody") is None
    relay.go.set()
    assert blocked.result().done == relay.store.apply_changes(claim("c"), durable=True).done == (True,)


@in_memory
def test_waiting_push_is_dropped_after_an_interrupt_or_a_stall(relay, monkeypatch):
    def interrupted():
        eventually(lambda: relay.server.writes.waiting, WAIT_S, "the push waits")
        raise TimeLimitExceeded

    relay.hold_first("push")
    first = relay.start(relay.store.push, [job("first")])
    relay.store.job("first")
    monkeypatch.setattr(relay.store._sockets._idle[-1], "receive_body", interrupted)
    with pytest.raises(TimeLimitExceeded):
        relay.store.push([job("interrupted")])
    eventually(lambda: not relay.server.writes.waiting, WAIT_S, "the node has dropped it")
    relay.server.writes._stall_s = 0
    with pytest.raises(StoreUnavailable, match=r"connections_max.*nothing was sent"):
        relay.store.push([job("stalled")])
    relay.go.set()
    assert first.result().ids == ("first",)
    assert list(relay.store.job_states(["first", "interrupted", "stalled"])) == ["first"]


@in_memory
def test_push_without_a_reply_has_an_unknown_outcome(relay):
    relay.hold_first("push")
    push = relay.start(relay.store.push, [job("a")])
    relay.server.close()
    assert (type(push.exception()), push.exception().job_ids) == (PushOutcomeUnknown, ("a",))


@in_memory
def test_oversized_call_goes_to_the_store_directly(relay, monkeypatch):
    monkeypatch.setattr("callboard.backends.relay.store.REQUEST_MAX_BYTES", 10)
    relay.store._direct._open = relay.rig.another
    relay.server.close()
    assert relay.store.push([job("a")]).new == 1


@in_memory
def test_notifications_pass_both_ways_and_subscriptions_end_with_their_process(relay, monkeypatch):
    notified, closed, listen = threading.Event(), threading.Semaphore(0), relay.rig.store.listen
    monkeypatch.setattr(relay.rig.store, "listen", lambda *args: listen(*args) and SubscriptionHandle(closed.release))
    relay.store.listen("job-a", notified.set)
    relay.store.listen("job-b", notified.set).close()
    assert closed.acquire(timeout=WAIT_S)
    assert not notified.is_set()
    relay.store.notify("job-a")
    assert notified.wait(WAIT_S)
    relay.store.close()
    assert closed.acquire(timeout=WAIT_S)


@in_memory
@pytest.mark.parametrize(
    "data",
    [
        wire.frame("close", (), {}),
        wire.frame("job", [{0: ["Popen", []]}], {}),
        wire.framed(b"\xc1"),
        b"\xff" * 4,
        wire.frame("commits") + wire.framed(b"\xc1"),
    ],
    ids=["operation", "class", "bytes", "length", "commit"],
)
def test_malformed_request_ends_only_its_connection(relay, caplog, data):
    with closing(relay.connect()) as connection:
        connection.sock.sendall(data)
        assert connection.sock.recv(1) == b""
    assert "connection for store calls was closed" in caplog.text
    assert relay.store.job("nobody") is None


@pytest.mark.slow
@pytest.mark.parametrize("rig", ["postgresql", "mariadb", "mysql"], indirect=True)
def test_a_locked_row_holds_up_no_other_write_of_its_commit(relay, rig):
    def write(name):
        return [Change([Put("guard", name, b"")])]

    rig.store.apply_changes(write("locked"))
    relay.server.writes = server.Lane(3, WAIT_S)
    relay.hold_first("apply_changes")
    _, locked, *neighbours = [
        relay.start(relay.store.apply_changes, write(name), durable=True) for name in ("first", "locked", "a", "b")
    ]
    with rig.store._write_tx() as tx:

        def lock():  # repeated, since the server ends an idle transaction
            return tx.run("kv.versions", "guard", tx.array(["locked"])).fetchall()

        lock()
        relay.go.set()
        eventually(lambda: lock() and all(one.done() for one in neighbours), WAIT_S, "the neighbours are answered")
    assert relay.sizes[:2] == [1, 3]
    assert [one.result().done for one in (*neighbours, locked)] == [(True,)] * 3


@in_memory
def test_a_push_that_jobs_share_waits_briefly_in_the_node_too(relay, rig, monkeypatch):
    push, seen = rig.store.push, []
    monkeypatch.setattr(rig.store, "push", lambda jobs: seen.append(commits.waits_briefly.get()) or push(jobs))
    for is_shared in (True, False):
        mark = commits.waits_briefly.set(is_shared)
        try:
            relay.store.push([job("a")])
        finally:
            commits.waits_briefly.reset(mark)
    assert seen == [True, False]
