"""Round trips per operation: a proxy counts them, so that no clock decides.

With a server half a second away this is what an operation costs; see docs/internals/stores.md.
"""

from __future__ import annotations

import os
from contextlib import closing
from dataclasses import replace
from socket import socket
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

import pytest
from servers import shared
from servers.proxy import Proxy, through

from callboard.backends.cluster.redis import open_redis_cluster
from callboard.backends.cluster.server.mariadb import MariadbCluster
from callboard.backends.cluster.server.postgresql import PostgresqlCluster
from callboard.backends.store.sql import open_mariadb, open_postgresql
from callboard.backends.store.sql.node import MANY
from callboard.core.durable import state
from callboard.core.error_record import encode_error
from callboard.core.kv.values import Change, Move
from callboard.core.leader.unroutable import unroutable_list
from callboard.core.lifecycle import Event
from callboard.core.records import (
    Assignment,
    DirectDispatch,
    ErrorRecord,
    Held,
    JobState,
    LeaderWait,
    NewJob,
    NodeInfo,
    Outcome,
    OutcomeKind,
    Plan,
    PoolReport,
    QueueShare,
    RerouteAssignment,
    TermClaim,
)
from callboard.core.scheduling.cron_reads import read_schedules
from callboard.core.storage.key_lists import KEY
from callboard.core.storage.key_spec import KeySpec, pack_key_spec

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator


def port_of(descriptor: int) -> int:
    with socket(fileno=os.dup(descriptor)) as own:
        return own.getsockname()[1]


def postgresql_port(store: Any) -> int:
    """The client's, of the connection that the next act uses."""
    return port_of(store._database.pool._idle[-1].raw.pgconn.socket)


def mariadb_port(store: Any) -> int:
    """The same."""
    return store._database.pool._idle[-1]._sock.getsockname()[1]


CLUSTERS = {
    "postgresql": PostgresqlCluster,
    "mariadb": MariadbCluster,
    "mysql": MariadbCluster,
    "redis": open_redis_cluster,
}
PORT = {"postgresql": postgresql_port, "mariadb": mariadb_port, "mysql": mariadb_port}
OPEN = {"postgresql": open_postgresql, "mariadb": open_mariadb, "mysql": open_mariadb}
POOLS = (PoolReport("p", (QueueShare("q", 1), QueueShare("r", 1)), 10, 20),)


class Counted:
    """A store behind a proxy, a leader's epoch and two nodes' sessions."""

    def __init__(self, kind: str, url: str, proxy: Proxy) -> None:
        """Everything that is done once is done: connections, statements that are prepared."""
        self.kind = kind
        self.url = url
        self.proxy = proxy
        self.store = OPEN[kind](url)
        self.epoch = self.store.begin_term(claim(1))
        self.sessions = [self.store.open_session(node(name), 5.0, POOLS) for name in ("n1", "n2")]
        self.pushed = 0

    def count(self, operation: Callable[[], Any]) -> int:
        """Round trips of an operation, on the store's own connection (notifications have others).

        Each of them leaves in one piece: a client that is stopped between two keeps the locks that the first one took,
        for a server that waits for the rest of a pipeline counts no timeout.
        """
        port = PORT[self.kind](self.store)
        trips, pieces = self.proxy.round_trips[port], self.proxy.asked[port]
        operation()
        assert PORT[self.kind](self.store) == port, "the act opened a connection"
        trips, pieces = self.proxy.round_trips[port] - trips, self.proxy.asked[port] - pieces
        assert pieces == trips, "a request left in pieces"
        return trips

    def push(self, count: int, queue: str = "q", **settings: Any) -> None:
        """Jobs to assign."""
        self.pushed += count
        self.store.push([job(f"job-{self.pushed - n}", queue, **settings) for n in range(count)])

    def plan(self, count: int, *queues: str) -> Plan:
        """So many of each queue to each session."""
        return Plan(
            tuple(Assignment(session, "p", queue, count) for session in self.sessions for queue in queues or ("q",)),
            wait=LeaderWait.END,
        )

    def running(self, count: int) -> list[Held]:
        """Jobs that the first session runs."""
        self.push(count)
        self.store.assign(self.epoch, Plan((Assignment(self.sessions[0], "p", "q", count),), wait=LeaderWait.END))
        return [Held(one.ref, one.id, one.token) for one in self.store.take(self.sessions[0], ("q", "r"))]


def claim(number: int) -> TermClaim:
    return TermClaim("cluster", "store", number, "boot-1")


def node(name: str) -> NodeInfo:
    return NodeInfo(name, f"boot-{name}", "host", 1, "1", "", 0)


def job(job_id: str, queue: str, **settings: Any) -> NewJob:
    return NewJob(job_id, "job", queue, b"body", **settings)


@pytest.fixture(params=["postgresql", "mariadb", "mysql"])
def proxied(request) -> Iterator[tuple[str, str, Proxy]]:
    """A server's kind, the address of a database of its own through a proxy, and that."""
    kind = request.param
    with shared.database(kind, lambda _url: None) as url:
        port = int(url.rpartition(":")[2].partition("/")[0])
        proxy = Proxy(port)
        yield kind, url.replace(f":{port}/", f":{proxy.port}/"), proxy
        proxy.close()


@pytest.fixture
def counted(proxied) -> Iterator[Counted]:
    one = Counted(*proxied)
    yield one
    one.store.close()


def test_jobs_are_pushed(counted):
    counted.push(2)  # its statements are prepared
    counted.store._bound._far["q"] = float("inf")  # it was counted a moment ago, however slow this machine is
    for count in (1, 50):
        assert counted.count(lambda count=count: counted.push(count)) <= 3


@pytest.mark.parametrize("proxied", ["postgresql"], indirect=True)
def test_a_single_job_takes_one(counted):
    counted.push(1)
    for settings in ({}, {"delay_s": 9.0}, {"gate": pack_key_spec(KeySpec("q", keys=("k",)))}):
        assert counted.count(lambda settings=settings: counted.push(1, **settings)) == 1


def test_single_job_is_dispatched_by_its_push(counted):
    """By a dispatch rule, whose locks and reads are sent with the job's insert."""
    order = DirectDispatch(counted.sessions[0], "p", "q", 10)
    with (
        closing(OPEN[counted.kind](counted.url)) as node,
        closing(node.subscribe_dispatch(order.session, "p", lambda _job: None)),
    ):
        counted.store.assign(counted.epoch, Plan())
        assert counted.store.assign(counted.epoch, Plan(dispatch_rules=(order,))).idle
        counted.push(1)  # its statements are prepared
        counted.store._bound._far["q"] = float("inf")
        assert counted.count(lambda: counted.push(1)) <= 3
        assert [counted.store.job(f"job-{n}").state for n in (1, 2)] == [JobState.RUNNING] * 2


def test_a_term_begins(counted):
    assert counted.count(lambda: counted.store.begin_term(claim(2))) <= 2


def test_a_beat(counted):
    session = counted.sessions[0]
    assert counted.count(lambda: counted.store.beat(session, POOLS)) <= 2
    more = (replace(POOLS[0], capacity=30),)
    assert counted.count(lambda: counted.store.beat(session, more)) <= 2
    assert counted.count(lambda: counted.store.report(session, POOLS)) <= 2


def test_a_session_opens_and_closes(counted):
    opened = []
    assert counted.count(lambda: opened.append(counted.store.open_session(node("n3"), 5.0, POOLS))) <= 3
    assert counted.count(lambda: counted.store.close_session(opened[0])) <= 2
    counted.running(1)
    assert counted.count(lambda: counted.store.end_session(counted.epoch, counted.sessions[0], "away")) <= 4


def test_survey_and_poll_stay_within_their_round_trips(counted):
    counted.push(3)
    assert counted.count(lambda: counted.store.survey(counted.epoch, 10)) == 1
    assert counted.count(counted.store.sessions) == 1
    assert counted.count(counted.store.counts) == 1
    assert counted.count(lambda: read_schedules(counted.store)) == 1
    assert counted.count(lambda: counted.store.job("job-1")) == 1
    assert counted.count(counted.store.unroutable_jobs) == 1, "nothing waits for a node that knows it"


@pytest.mark.parametrize("mine", [False, True], ids=["others", "own"])
def test_an_assign_of_any_size(counted, mine):
    counted.push(20)
    counted.push(20, "r")
    taker = counted.sessions[0] if mine else None
    receipts = []

    def assign(plan: Plan) -> int:
        return counted.count(lambda: receipts.append(counted.store.assign(counted.epoch, plan, taker)))

    assert assign(counted.plan(3)) <= 2
    assert assign(counted.plan(2, "q", "r")) <= 2
    assert sum(receipts[0].assigned.values()) == 6
    assert sum(receipts[1].assigned.values()) == 8
    assert len(receipts[1].taken) == (4 if mine else 0)
    assign(Plan())  # may find that jobs came since the last poll, and notify: on MariaDB in a round trip of its own
    assert assign(Plan()) <= 2
    assert assign(counted.plan(1)._replace(wait=LeaderWait.BEGIN)) <= 3


@pytest.mark.parametrize("awaited", [False, True], ids=["not awaited", "awaited"])
def test_a_job_is_admitted_and_assigned_without_becoming_a_ready_row(counted, monkeypatch, awaited):
    def admit() -> int:
        counted.push(1, gate=pack_key_spec(KeySpec("q", keys=("k",))))
        job_id = f"job-{counted.pushed}"
        if awaited:
            counted.store.await_end(job_id)
        change = Change(moves=[Move(job_id, Event.ADMIT, leaves=f"{KEY}k")])
        plan = counted.plan(1)._replace(changes=(change,), wait=LeaderWait.KEEP)
        with monkeypatch.context() as patch:
            patch.setitem(counted.store._dialect.statements, "changes.wait", "NOT NEEDED")
            made = counted.count(lambda: counted.store.assign(counted.epoch, plan, counted.sessions[0]))
        assert counted.store.job(job_id).state is JobState.RUNNING
        return made

    admit()  # its statements are prepared
    assert admit() == 2


def test_rerouting_stays_within_its_round_trips(counted):
    """A read costs one per unroutable list; rerouting costs the same as any assign, and notifies only the node."""
    for queue, name in (("q", "one"), ("q", "two"), ("r", "three")):
        counted.push(4, queue)
        counted.store.assign(
            counted.epoch, Plan((Assignment(counted.sessions[0], "p", queue, 4),), wait=LeaderWait.END)
        )
        taken = counted.store.take(counted.sessions[0], ("q", "r"))
        outcomes = [
            Outcome(Held(one.ref, one.id, one.token), OutcomeKind.NOT_KNOWN, shelf=unroutable_list(queue, name))
            for one in taken
        ]
        assert counted.count(lambda outcomes=outcomes: counted.store.finish(counted.sessions[0], outcomes)) <= 2
    found = []
    assert counted.count(lambda: found.append(counted.store.unroutable_jobs())) == 1 + 3
    plan = Plan(
        wait=LeaderWait.KEEP,
        reroutes=tuple(
            RerouteAssignment(session, "p", group.queue, group.list_name, 2)
            for group in found[0].groups
            for session in counted.sessions
        ),
    )
    receipts = []
    assert counted.count(lambda: receipts.append(counted.store.assign(counted.epoch, plan))) <= 2
    assert set(receipts[0].assigned.values()) == {6}


def test_a_take(counted):
    counted.push(5)
    counted.store.assign(counted.epoch, counted.plan(2))
    taken = []
    session = counted.sessions[0]
    assert counted.count(lambda: taken.extend(counted.store.take(session, ("q",)))) <= 2
    assert len(taken) == 2
    held = tuple(Held(one.ref, one.id, one.token) for one in taken)
    assert counted.count(lambda: counted.store.take(session, ("q",), held)) <= 2
    assert counted.count(lambda: counted.store.take(session, ("q",), ())) <= 3


@pytest.mark.parametrize("kind", list(OutcomeKind), ids=lambda kind: kind.name.lower())
def test_a_finish(counted, kind):
    held = counted.running(3)
    error = encode_error(ErrorRecord("ValueError", "boom"))
    outcomes = [Outcome(one, kind, 5.0, error) for one in held]
    assert counted.count(lambda: counted.store.finish(counted.sessions[0], outcomes)) <= 2


@pytest.mark.parametrize("jobs", [1, 10])
def test_results_states_and_waiters_add_none_to_a_finish(counted, jobs):
    def finish(*, is_plain: bool) -> Callable[[], Any]:
        outcomes = [Outcome(one, OutcomeKind.COMPLETED) for one in counted.running(jobs)]
        for at, outcome in enumerate(() if is_plain else outcomes):
            _, job_id, token = outcome.held
            counted.store.await_end(job_id)
            save = state.save_with_outcome((job_id, token), state.load(counted.store, job_id, f"k{at}"), b"s", b"r")
            outcomes[at] = outcome._replace(result=b"r", state=save)
        return lambda: counted.store.finish(counted.sessions[0], outcomes)

    finish(is_plain=False)()  # the store prepares its statements, and learns the jobs' options
    reads_flags = counted.kind != "postgresql" and jobs >= MANY  # as for any job with a key
    assert counted.count(finish(is_plain=False)) == counted.count(finish(is_plain=True)) + reads_flags
    assert sum(count.completed for count in counted.store.counts()) == 3 * jobs


def test_a_start_mark(counted):
    held = counted.running(3)
    most = 1 if counted.kind == "postgresql" else 2
    assert counted.count(lambda: counted.store.mark_started(counted.sessions[0], held)) <= most


def test_promoting_due_jobs_stays_within_its_round_trips(counted):
    assert counted.count(lambda: counted.store.promote_due(counted.epoch, 10)) <= 2
    for most in (None, 3):  # at the first time on a connection, PostgreSQL's statements are prepared
        counted.push(3, delay_s=0.001)
        found = []
        while sum(promoted.moved for promoted in found) < 3:
            made = counted.count(lambda found=found: found.append(counted.store.promote_due(counted.epoch, 10)))
            assert most is None or made <= most
        assert found[-1].next_due_s is None


def test_pruning(counted):
    counted.running(1)
    assert counted.count(lambda: counted.store.prune(counted.epoch, 10)) <= 4


def test_a_push(counted):
    counted.push(1)
    counted.push(1)
    assert counted.count(lambda: counted.push(3)) <= 4
    assert counted.count(counted.store.fence) <= 2
    assert counted.count(lambda: counted.push(3)) <= 4, "what is prepared is forgotten after a read"


@pytest.fixture(params=["postgresql", "mariadb", "redis"])
def proxied_cluster(request) -> Iterator[tuple[Any, Proxy]]:
    """A cluster behind a proxy. Nobody follows it, and it notifies nobody elsewhere: only operations are counted."""
    kind = request.param
    with (
        shared.redis_database() if kind == "redis" else shared.database(kind, lambda _url: None) as url,
        closing(Proxy(urlsplit(url).port)) as proxy,
        closing(CLUSTERS[kind](through(url, proxy.port))) as cluster,
    ):
        if kind == "mariadb":  # on a connection of their own, at a time of their own
            cluster._kv._notifier.notify = lambda _topic: None
        yield cluster, proxy


def trips(proxy: Proxy, operation: Callable[[], Any]) -> int:
    """Round trips of an operation, on all connections."""
    before = sum(proxy.round_trips.values())
    operation()
    return sum(proxy.round_trips.values()) - before


@pytest.mark.ci
def test_cluster_operations_stay_within_their_round_trips(proxied_cluster):
    cluster, proxy = proxied_cluster
    term = cluster.campaign("boot-n1", 60.0)
    operations = {
        "register": (3, lambda: cluster.register(node("n1"), 60.0)),
        "renew": (2, lambda: cluster.renew(term, 60.0)),
        "register as leader": (0, lambda: cluster.register(node("n1"), 60.0)),
        "leader": (1, cluster.leader),
        "nodes": (1, cluster.nodes),
        "look": (1, cluster.poll),
        "a lost campaign": (1, lambda: cluster.campaign("boot-2", 60.0)),
        "broadcast": (3, lambda: cluster.broadcast(b"x")),
        "lock": (3, lambda: cluster.acquire_lock("k", "h", 60.0)),
    }
    for _ in range(2):  # connections are made, scripts loaded
        for _, operation in operations.values():
            operation()
    cluster._kept._renewed_s -= 60.0
    counted = {name: trips(proxy, action) for name, (_, action) in operations.items()}
    assert {name: count for name, count in counted.items() if count > operations[name][0]} == {}
    assert counted["renew"] > 0
    assert [trips(proxy, lambda: cluster.renew(term, 60.0)) for _ in range(3)] == [counted["renew"]] * 3


def test_a_connection(proxied):
    """TCP's own round trip comes on top."""
    kind, url, proxy = proxied
    with closing(CLUSTERS[kind](url)) as cluster:
        cluster._kv.pool.drop_idle()
        cluster.leader()
        assert proxy.round_trips[PORT[kind](cluster._kv)] <= 6


def test_leader_keeps_a_connection_and_renews_without_connecting(proxied):
    kind, url, proxy = proxied
    with closing(CLUSTERS[kind](url)) as cluster:
        port = PORT[kind](cluster._kv)
        term = cluster.campaign("boot-1", 60.0)
        before = proxy.round_trips[port]
        assert cluster.renew(term, 60.0)
        assert PORT[kind](cluster._renewals) == port
        assert proxy.round_trips[port] - before == 1
        assert cluster.campaign("boot-2", 60.0) is None
        assert cluster._renewals.pool._idle
        cluster.resign(term)
        assert not cluster._renewals.pool._idle
        term = cluster.campaign("boot-2", 60.0)
        assert not cluster.renew(term._replace(number=term.number + 1), 60.0)
        assert not cluster._renewals.pool._idle
