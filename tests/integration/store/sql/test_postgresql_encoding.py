"""A database in an encoding that has few characters, and callers that speak one."""

from __future__ import annotations

from contextlib import closing
from uuid import uuid4

import psycopg
import pytest
from postgresqlkit import edit, opened
from servers import shared
from storesteps import claim, node_of, plan

from callboard.core.error_record import decode_error
from callboard.core.errors import InvalidArgument
from callboard.core.records import Held, JobState, NewJob, Progress


def job(job_id: str, key: str) -> NewJob:
    return NewJob(job_id, "app.work", "q", b"\x80", unique=key)


@pytest.fixture(params=["LATIN1", "SQL_ASCII", "UTF8"])
def url(request):
    name = f"callboard_{request.param.lower()}_{uuid4().hex[:8]}"
    server = shared.url("postgresql")
    edit(server, f"CREATE DATABASE {name} ENCODING '{request.param}' TEMPLATE template0 LC_COLLATE 'C' LC_CTYPE 'C'")
    yield f"{server.rpartition('/')[0]}/{name}"
    edit(server, f"DROP DATABASE {name} WITH (FORCE)")


@pytest.mark.ci
def test_one_job_holds_a_key_with_an_umlaut(url):
    with closing(opened(url)) as store:
        assert [store.push([job(name, "größe")]).ids for name in "ab"] == [("a",), ("a",)]
        assert store.job("a").unique == "größe"
        with psycopg.connect(url, client_encoding="LATIN1") as connection:
            connection.execute("CREATE TABLE orders (name text)")
            assert store.push([job("c", "größe"), job("d", "maß")], connection=connection).ids == ("a", "d")
            connection.execute("INSERT INTO orders VALUES (%s)", ["maß"])
            assert connection.execute("SELECT name FROM orders").fetchall() == [("maß",)], "its own encoding again"
        assert store.push([job("e", "maß")]).ids == ("d",)


def test_a_text_that_is_not_utf8_fails_alone(url):
    """Only a database in SQL_ASCII takes one."""
    if "sql_ascii" not in url:
        return
    with closing(opened(url)) as store:
        store.push([NewJob(name, "app.work", "q", b"\x80") for name in ("a", "b", "c", "d")])
        with psycopg.connect(url, client_encoding="SQL_ASCII", autocommit=True) as connection:
            connection.execute(r"UPDATE callboard_packs SET name = E'A\377' WHERE id = 'b'")
            connection.execute(r"UPDATE callboard_packs SET id = E'A\377' WHERE id = 'c'")
        epoch, session = store.begin_term(claim()), node_of(store)
        assert [one.id for one in store.assign(epoch, plan(session, 2), session).taken] == ["a"]
        store.assign(epoch, plan(session, 2))
        assert [one.id for one in store.take(session, ("q",))] == ["d"]
        assert {one.id: decode_error(one.error).kind for one in store.jobs(JobState.FAILED, None, 9)} == {
            "b": "DamagedRow",
            r"A\xff": "DamagedRow",
        }
        assert store.forget_failed([r"A\xff"]) == 1


@pytest.mark.ci
def test_unencodable_character_is_refused_in_a_key_and_kept_in_progress(url):
    with closing(opened(url)) as store:
        if "latin1" in url:
            with pytest.raises(InvalidArgument, match="no equivalent"):
                store.push([job("a", "日本")])
        store.push([job("a", "k")])
        epoch, session = store.begin_term(claim()), node_of(store)
        store.assign(epoch, plan(session, 1))
        (taken,) = store.take(session, ("q",))
        store.report_progress(session, [Progress(Held(taken.ref, taken.id, taken.token), 0.5, "日本")])
        assert store.job("a").progress.message == "日本"
