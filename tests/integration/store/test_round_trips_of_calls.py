"""Round trips of a program's calls on many jobs, on each server. A proxy counts them."""

from __future__ import annotations

from contextlib import closing
from urllib.parse import urlsplit

import pytest
from servers import shared
from servers.proxy import Proxy, through

import callboard
from callboard.backends.durable.step_history import StepHistory
from callboard.backends.store.sql.tx import Tx
from callboard.core.records import Token

pytestmark = pytest.mark.ci

JOBS = 200


@callboard.job(name="round_trips.note")
def note(number):
    return number


@pytest.fixture(params=["postgresql", "mariadb", "mysql", "redis"])
def proxied(request):
    """A queue, and a function that returns the round trips of a call on all its connections."""
    kind = request.param
    with (
        shared.redis_database() if kind == "redis" else shared.database(kind, lambda _url: None) as url,
        closing(Proxy(urlsplit(url).port)) as proxy,
        closing(callboard.connect(through(url, proxy.port))) as queue,
    ):

        def trips(call):
            before = sum(proxy.round_trips.values())
            call()
            return sum(proxy.round_trips.values()) - before

        yield queue, trips


def test_a_bulk_cancel_takes_a_few_for_each_page(proxied):
    queue, trips = proxied
    queue.cancel_all(ids=queue.push_many([note.bind(0)]))  # statements are prepared, and scripts loaded
    ids = queue.push_many([note.bind(n) for n in range(JOBS)], delay=60)
    assert trips(lambda: queue.cancel_all(ids=ids)) <= JOBS * 0.2
    assert {queue.job(job_id).state for job_id in (ids[0], ids[-1])} == {"cancelled"}


def test_unique_keys_of_many_jobs_share_a_few(proxied):
    queue, trips = proxied

    def push(prefix):
        return queue.push_many([note.using(unique=f"{prefix} {n}").bind(n) for n in range(JOBS)])

    assert push("first") == push("first")
    free, held = trips(lambda: push("second")), trips(lambda: push("second"))
    assert max(free, held) <= JOBS * 0.05, (free, held)


@pytest.mark.parametrize("proxied", ["postgresql"], indirect=True)
def test_a_woken_job_reads_its_history_by_three_statements(proxied, monkeypatch):
    queue, trips = proxied
    StepHistory("job", Token(1, 1)).read(queue.store)
    names, run = [], Tx.run
    monkeypatch.setattr(Tx, "run", lambda tx, name, *values: (names.append(name), run(tx, name, *values))[1])
    assert trips(lambda: StepHistory("job", Token(1, 1)).read(queue.store)) == 1
    assert sorted(names) == ["kv.by_keys", "kv.in_wait_list", "kv.in_wait_list"]


def test_a_page_of_jobs_takes_a_few_for_all_states(proxied):
    queue, trips = proxied
    queue.push_many([note.bind(n) for n in range(JOBS)])
    first = queue.jobs()
    queue.jobs(before=first.next)
    assert trips(queue.jobs) <= 7
    assert trips(lambda: queue.jobs(before=first.next)) <= 7
