"""No job twice where batches and their single jobs are pushed in a caller's transaction."""

from __future__ import annotations

import asyncio
import sqlite3
from contextlib import ExitStack, closing
from typing import TYPE_CHECKING, Any
from urllib.parse import unquote, urlsplit

import psycopg
import pymysql
import pytest
from batchkit import drain, names, pack, push, states
from concurrencykit import Background, give
from dispatchkit import RUNNING, dispatches, leave
from serialkit import Cluster, serial
from storekit import WAIT_S, Rig, ids, job
from storeplaces import PLACES, rigs

import callboard
from callboard.core import tags
from callboard.core.errors import Conflict, InvalidArgument
from callboard.core.records import NewJobs
from callboard.queue import Queue

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

PACK = pack(1, 5)
WAYS = {"pack": NewJobs([PACK]), "some": PACK.each()[1:3], "all": PACK.each()}
PAIRS = [("pack", "pack"), ("pack", "some"), ("some", "pack"), ("some", "all")]


@pytest.fixture(params=["sqlite", "postgresql", "mariadb", "mysql"])
def rig(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Rig]:
    """A rig on each SQL store."""
    with ExitStack() as cleanup:
        yield rigs(PLACES[request.param], tmp_path, cleanup)


@pytest.fixture
def caller(rig: Rig) -> Iterator[Any]:
    """A program's own connection to the store's database."""
    assert rig.store
    address = rig.place.address
    if rig.place.name == "sqlite":
        connection = sqlite3.connect(address)
    elif rig.place.name == "postgresql":
        connection = psycopg.connect(address)
    else:
        at = urlsplit(address)
        connection = pymysql.connect(
            host=at.hostname,
            port=at.port,
            user=unquote(at.username),
            password=unquote(at.password),
            database=at.path[1:],
        )
    with closing(connection):
        yield connection


def begin(rig: Rig, caller: Any) -> None:
    """A transaction; on MariaDB it sees the store as it is now, whatever comes later."""
    with closing(caller.cursor()) as cursor:
        cursor.execute("BEGIN" if rig.place.name == "sqlite" else "SELECT count(*) FROM callboard_packs")


def check_each_is_there_once(rig: Rig, *feed: int) -> None:
    assert (sum(feed), rig.counts().ready) == (5, 5)
    assert sorted((one.id, one.body) for one in drain(rig)) == [(one.id, one.body) for one in PACK.each()]


@pytest.mark.parametrize("way", ["pack", "some"])
def test_rolled_back_batch_leaves_nothing(rig: Rig, caller: Any, way: str):
    begin(rig, caller)
    assert rig.store.push_within(WAYS[way], caller)[:2] == (tuple(ids(WAYS[way])), len(WAYS[way]))
    caller.rollback()
    assert states(rig, names(PACK)) == "-----"
    check_each_is_there_once(rig, push(rig, PACK).new)


@callboard.job(name="within.charge", tags=["customer:{customer}"])
def charge(customer: int) -> None:
    del customer


def test_the_index_of_tags_comes_and_goes_with_the_transaction(rig: Rig, caller: Any):
    queue = Queue(rig.store, "memory://within", "q")
    begin(rig, caller)
    queue.push(charge.bind(1), connection=caller)
    caller.rollback()
    assert not tags.in_use(rig.store)
    begin(rig, caller)
    one = queue.push(charge.bind(1), connection=caller)
    many = queue.push_many(map(charge.bind, (1, 2)), connection=caller)
    caller.commit()
    assert [tags.read(rig.store, f"customer:{n}", tags.Mark(), 9)[0] for n in (1, 2)] == [[many[0], one], many[1:]]


@pytest.mark.parametrize(("first", "then"), PAIRS)
def test_one_transaction_pushes_jobs_twice(rig: Rig, caller: Any, first: str, then: str):
    begin(rig, caller)
    feed = [rig.store.push_within(WAYS[way], caller).new for way in (first, then, first, then)]
    caller.commit()
    check_each_is_there_once(rig, *feed)


@pytest.mark.parametrize(("first", "then"), PAIRS)
def test_jobs_that_came_since_the_transaction_began_are_known(rig: Rig, caller: Any, first: str, then: str):
    begin(rig, caller)
    feed = rig.store.push(WAYS[first]).new, rig.store.push_within(WAYS[then], caller).new
    caller.commit()
    check_each_is_there_once(rig, *feed)


@pytest.mark.parametrize(("first", "then"), PAIRS)
def test_jobs_that_were_purged_since_the_transaction_began_are_new(rig: Rig, caller: Any, first: str, then: str):
    rig.store.push(WAYS[first])
    begin(rig, caller)
    rig.store.purge("q")
    assert [rig.store.push_within(WAYS[then], caller).new for _ in range(2)] == [len(WAYS[then]), 0]
    caller.commit()
    check_each_is_there_once(rig, len(WAYS[then]), push(rig, PACK).new)


@pytest.mark.ci
@pytest.mark.commit("postgresql")
@pytest.mark.parametrize(("first", "then"), PAIRS)
def test_another_push_meets_a_transaction_that_is_open(rig: Rig, caller: Any, first: str, then: str):
    begin(rig, caller)
    new = rig.store.push_within(WAYS[first], caller).new
    other = Background(lambda: rig.store.push(WAYS[then]))
    other.is_done()
    caller.commit()
    assert other.is_done(WAIT_S)
    check_each_is_there_once(rig, new, other.result.new)


def test_jobs_of_a_serial_key_keep_their_order_in_a_transaction(rig: Rig, caller: Any):
    cluster = Cluster(rig)
    rig.store.push(serial("z"))
    for job_ids, end in (("no", caller.rollback), ("yb", caller.commit)):
        begin(rig, caller)
        rig.store.push_within(serial(*job_ids), caller)
        rig.store.push_within(serial("a"), caller)
        end()
    rig.store.push(serial("c"))
    assert cluster.drain() == "z y b a c"


@callboard.job(name="packs_within.offered")
def offered() -> None: ...


@callboard.job(name="packs_within.refund")
def refund() -> None: ...


def test_push_raises_for_a_taken_id_and_the_transaction_goes_on(rig: Rig, caller: Any):
    queue = Queue(rig.store, "", "q")
    begin(rig, caller)
    queue.push(offered.bind(), id="taken")
    assert [queue.push(refund.bind(), id="ours", connection=caller) for _ in range(2)] == ["ours"] * 2
    with pytest.raises(Conflict, match=r"belongs to job .*offered"):
        queue.push(refund.bind(), id="taken", connection=caller)
    with pytest.raises(Conflict, match=r"belongs to job .*offered"):
        queue.push_many([refund.bind()] * 2, ids=["ours", "taken"], connection=caller)
    with pytest.raises(Conflict, match=r"belongs to job .*refund"):  # which is not committed yet
        queue.push(offered.bind(), id="ours", connection=caller)
    for job_id, taken in (("ours", refund), ("taken", offered)):
        with pytest.raises(callboard.Duplicate, match=f"job {job_id} has its id"):
            queue.push(taken.bind(), id=job_id, connection=caller, on_duplicate="raise")
    caller.commit()
    assert rig.counts().ready == 2


@pytest.mark.parametrize("rig", ["postgresql", "mariadb", "mysql"], indirect=True)
@pytest.mark.parametrize("options", [{}, {"unique": "invoice"}], ids=["plain", "unique"])
def test_push_that_waits_for_the_callers_id_holds_up_no_assignment(rig: Rig, caller: Any, options):
    session, sweeper = rig.node(), rig.another()
    rig.store.push_within([job("invoice")], caller)
    with dispatches(rig, session):
        leave(rig, session)
        repeated = Background(lambda: sweeper.push([job("invoice", **options)]))
        assert not repeated.is_done()
        if rig.place.name != "postgresql":  # it would release its locks once a second, so that only a push notices
            rig.push("direct")
            assert rig.state("direct") is RUNNING
        other = Background(lambda: (rig.push("mail-1", "mail-2"), give(rig, session)))
        assert other.is_done(2.5), "it waits until that push gives up"
        assert other.result[1].assigned == {session: 1}
        caller.commit()
        assert repeated.is_done(WAIT_S)
        assert repeated.result.new == 0


@pytest.mark.parametrize("rig", ["postgresql"], indirect=True)
def test_push_in_a_pipeline_is_refused_and_stores_nothing(rig: Rig, caller: Any):
    async def push_async():
        async with await psycopg.AsyncConnection.connect(rig.place.address) as connection, connection.pipeline():
            with pytest.raises(InvalidArgument, match="pipeline"):
                await Queue(rig.store, "", "q").apush(offered.bind(), id="a", connection=connection)

    rig.push("first")
    with caller.pipeline(), pytest.raises(InvalidArgument, match="pipeline"):
        rig.store.push_within([job("a")], caller)
    caller.commit()
    asyncio.run(push_async())
    assert rig.store.job("a") is None
