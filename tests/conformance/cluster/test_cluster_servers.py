"""The `store` cluster on database servers: rows that others hold, floods, addresses. More: test_cluster_kv.py."""

import os
import resource
import threading
from contextlib import closing, contextmanager, suppress

import pytest
from awake import awake_at_most
from cluster_servers import KINDS, OPEN, connect, edit, prepare
from kit import eventually
from servers import shared
from servers.mariadbserver import waits_for_lock

from callboard.backends.interrupts import Loan
from callboard.core.errors import ClusterUnavailable, Unavailable, UsageError
from callboard.core.records import NodeInfo

WAIT_S = 20.0
SELECT_MAX = 1_024
"""From this number on, `select` refuses a descriptor."""


@pytest.fixture(params=KINDS)
def url(request):
    """A database with the tables."""
    with shared.database(request.param, prepare) as address:
        yield address


@pytest.fixture
def opened(url):
    """Opens clusters in the database; closes them at the end."""
    every = []

    def make(**options):
        every.append(OPEN[url.partition(":")[0]](url, **options))
        return every[-1]

    yield make
    for cluster in every:
        cluster.close()


def node(name="n1", **more):
    return NodeInfo(name, f"boot-{name}", **more)


def test_replaced_database_is_reported_and_grants_nothing(opened, url):
    cluster = opened()
    term = cluster.campaign("A", 10.0)
    edit(url, "UPDATE callboard_store SET store_id = 'another'")
    before = edit(url, "SELECT * FROM callboard_notes ORDER BY kind, id")
    for call in (cluster.leader, lambda: cluster.renew(term, 10.0), lambda: cluster.acquire_lock("k", "h", 10.0)):
        with pytest.raises(ClusterUnavailable, match="start the node again"):
            call()
    assert edit(url, "SELECT * FROM callboard_notes ORDER BY kind, id") == before


# Others at work


def held(url, statement):
    """A transaction of somebody else's that holds what the statement locks."""
    connection = connect(url)
    cursor = connection.cursor()
    cursor.execute("BEGIN")
    cursor.execute(statement)
    return connection


@pytest.mark.commit("mariadb")
def test_a_row_that_another_holds_is_an_error_in_time_and_reads_go_on(opened, url):
    cluster = opened(timeout_s=0.8)
    term = cluster.campaign("A", 3_000.0)
    cluster.register(node("first"), 9.0)
    with closing(held(url, "SELECT * FROM callboard_notes FOR UPDATE")):
        for call in (
            lambda: cluster.renew(term, 10.0),
            lambda: cluster.resign(term),
            lambda: cluster.acquire_lock("k", "h", 9.0),
            lambda: cluster.register(node(), 9.0),
        ):
            with awake_at_most(2.5), pytest.raises(ClusterUnavailable):
                call()
        assert cluster.leader() == term
        assert cluster.campaign("B", 10.0) is None
        assert cluster.nodes() == (node("first"),)
    assert eventually(lambda: kept(cluster, term), WAIT_S, "the row is free") is True


def kept(cluster, term):
    try:
        return cluster.renew(term, 10.0)
    except ClusterUnavailable:
        return None


def test_lock_waiter_sees_the_current_row(opened, url):
    """It was over when the campaign began, and is in force when its turn comes."""
    cluster, results = opened(), []
    term = cluster.campaign("A", 30.0)
    edit(url, "UPDATE callboard_notes SET place = place - 100000 WHERE kind = 'term'")
    other = held(url, "UPDATE callboard_notes SET place = place + 100000, version = 7 WHERE kind = 'term'")
    campaign = threading.Thread(target=lambda: results.append(cluster.campaign("B", 30.0)))
    campaign.start()
    waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND datname = current_database()"
    waits = {"p": lambda: edit(url, waiting)[0][0], "m": lambda: waits_for_lock(url)}[url[0]]
    eventually(lambda: waits() or results, WAIT_S, "the campaign waits for the row")
    other.commit()
    other.close()
    campaign.join(WAIT_S)
    assert results == [None]
    assert cluster.leader() == term


def test_renewal_waits_for_no_other_cluster_or_job_operation(opened, url):
    cluster = opened()
    term = cluster.campaign("A", 30.0)
    cluster._kv.pool.borrow(busy := Loan())
    with closing(held(url, "SELECT * FROM callboard_store FOR UPDATE")) as other:
        other.cursor().execute("SELECT * FROM callboard_notes WHERE kind = 'cluster' AND id = 'sent' FOR UPDATE")
        assert cluster.renew(term, 30.0)
    cluster._kv.pool.give_back(busy, sound=True)


def test_server_disconnects_a_client_stalled_in_a_transaction(opened):
    stopped, other = opened(timeout_s=0.8), opened()
    term = stopped.campaign("A", 30.0)
    with suppress(Unavailable), stopped._kv._write_tx() as tx:
        tx.run("kv.versions", "term", tx.array(["term"]))
        eventually(lambda: kept(other, term), WAIT_S, "the row is free")
    assert stopped.leader()[:2] == term[:2]


@pytest.mark.ci
def test_a_flood_of_broadcasts_keeps_no_renewal_waiting(opened):
    cluster, others = opened(), [opened() for _ in range(3)]
    term, stop = cluster.campaign("A", 5.0), threading.Event()

    def flood(sender):
        while not stop.is_set():
            sender.broadcast(b"x" * 10_000)

    threads = [threading.Thread(target=flood, args=(sender,)) for sender in others]
    for thread in threads:
        thread.start()
    try:
        for _ in range(50):
            assert cluster.renew(term, 5.0)  # after its timeout it would be an error
    finally:
        stop.set()
        for thread in threads:
            thread.join(WAIT_S)


@contextmanager
def many_descriptors():
    """A process that has over 1,024 open, as one with many children or clients: the next one's number is higher."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    held = [os.open(os.devnull, os.O_RDONLY)]
    try:
        while held[-1] < SELECT_MAX:
            held.append(os.dup(held[0]))
        yield
    finally:
        for descriptor in held:
            os.close(descriptor)
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def test_operations_and_notifications_work_with_many_open_descriptors(opened):
    with many_descriptors():
        cluster, got = opened(), []
        term = cluster.campaign("A", 30.0)
        cluster.subscribe(got.append)
        for n in range(2):
            assert cluster.renew(term, 30.0)
            cluster.broadcast(b"%d" % n)
        eventually(lambda: got == [b"0", b"1"], WAIT_S, "both broadcasts arrive")


def test_an_address_that_cannot_be_read_is_refused_without_its_password(url):
    for bad in (url.replace("://", "://["), f"{url}?no_such_option=1"):
        with pytest.raises((UsageError, ClusterUnavailable)) as refused:
            OPEN[url.partition(":")[0]](bad).close()
        assert url.partition("@")[0].rpartition(":")[2] not in str(refused.value)


def test_a_database_whose_tables_are_gone_says_so(url):
    edit(url, "DROP TABLE callboard_notes")
    with pytest.raises(ClusterUnavailable, match="tables are gone"):
        OPEN[url.partition(":")[0]](url)


def test_tables_of_another_prefix_are_another_cluster(opened):
    one, other, got = opened(), opened(prefix="jobs_"), []
    assert one.cluster_id != other.cluster_id
    assert one.campaign("A", 30.0).number == other.campaign("B", 30.0).number == 1
    one.register(node(), 30.0)
    assert other.nodes() == ()
    other.subscribe(got.append)
    one.broadcast(b"one's")
    other.broadcast(b"other's")
    assert eventually(lambda: got, WAIT_S, "a broadcast arrives") == [b"other's"]
