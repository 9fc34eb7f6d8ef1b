"""Costs under a limit, from each kind of push to the pages and commands that show them."""

from __future__ import annotations

import json
from dataclasses import dataclass
from types import SimpleNamespace

import pytest
from apikit import api_key, bearer, http, make_api, queue  # noqa: F401 - fixtures
from clikit import Place
from webkit import Board, without_nodes

import callboard
from callboard import testing
from callboard.core.cluster.socket_messages import KnownJobs
from callboard.core.limits.stored_admission import set_key_limit
from callboard.core.messages import decode_message, encode_message
from callboard.core.records import KeyLimit
from callboard.core.registry import registry
from callboard.core.scheduling.cron_reads import read_schedules
from callboard.core.storage.key_lists import spec_of
from callboard.monitoring.why import reason_of
from callboard.pushes.job_template import job_of_spec

# ruff: noqa: F811 - fixtures are imported


@callboard.job(name="costs.ask", limit={"calls": 1, "tokens:{model}": "{tokens}"})
def ask(tokens: int = 40, model: str = "m") -> int:  # noqa: ARG001 - for the key
    return tokens


@callboard.job(name="costs.parent")
def parent() -> int:
    return callboard.current_job().run("child", ask.bind())


@callboard.job(name="costs.adds")
def adds() -> None:
    callboard.current_job().workflow.add("more", ask.bind())


def costs_in(queue) -> list[dict[str, int]]:
    return [job.costs for job in testing.pushed(queue, ask)]


@pytest.mark.ci
@pytest.mark.parametrize(
    ("push", "expected"),
    [
        (lambda queue: queue.push(ask.bind(), unique=callboard.Unique("u", replace=True)), [{"tokens:m": 40}]),
        (lambda queue: queue.push(ask.bind()), [{"tokens:m": 40}]),
        (lambda queue: queue.push(ask.bind(), serial="s", tenant="t"), [{"tokens:m": 40}]),
        (lambda queue: queue.push(ask.bind(), limit="tokens:m"), [{}]),
        (lambda queue: queue.push_many([ask.bind(1), ask.bind(7, "x")]), [{}, {"tokens:x": 7}]),
        (lambda queue: queue.push_many([ask.bind()] * 2, limit={"gpu": 3}), [{"gpu": 3}] * 2),
        (lambda queue: queue.push(ask.bind(0)), [{}]),
        (lambda queue: queue.push(ask.bind(), limit={"gpu": 0}), [{}]),
        (lambda queue: queue.push(parent.bind()), [{"tokens:m": 40}]),
        (
            lambda queue: queue.push(callboard.chain(ask.bind()), limit={"tokens:m": 2, "a": 3}),
            [{"a": 3, "tokens:m": 40}],
        ),
        (lambda queue: queue.push(callboard.chain(adds.bind()), limit={"a": 3}), [{"a": 3, "tokens:m": 40}]),
    ],
)
def test_each_kind_of_push_stores_the_costs(queue, push, expected):
    push(queue)
    testing.drain(queue)
    assert costs_in(queue) == expected


def test_fork_cron_entry_and_push_by_name_keep_the_costs(queue):
    job_id = queue.push(ask.bind())
    testing.drain(queue)
    with callboard.Scheduler(queue) as scheduler:
        scheduler.add(ask.bind(), "* * * * *", name="costs")
        (entry,) = (row for row in read_schedules(queue.store) if row.name == "costs")
    (spec,) = decode_message(encode_message(KnownJobs((registry.spec("costs.ask"),)))).specs
    for job in (queue.store.job(queue.fork(job_id)), entry.job, job_of_spec(spec, {}, {})):
        assert spec_of(job.key_spec).costs == (("tokens:m", 40),)


@dataclass(frozen=True)
class Request:
    tokens: int = 5


@callboard.job(name="costs.field", limit={"typed": "{request.tokens}", "plain": "{usage.input.tokens}"})
def with_fields(usage: dict, request: Request = Request()) -> None:
    pass


def test_a_cost_comes_from_a_field_of_an_argument(queue):
    usage = {"input": {"tokens": 7}}
    queue.push_many([with_fields.bind(usage), with_fields.bind(usage, Request(9)), with_fields.bind(usage, Request())])
    assert [job.costs for job in testing.pushed(queue, with_fields)] == [{"plain": 7, "typed": n} for n in (5, 9, 5)]
    with pytest.raises(callboard.InvalidArgument, match="without a field tokens"):
        queue.push(with_fields.bind({"input": "text"}))


def test_api_takes_the_cost_from_the_arguments_and_refuses_a_bad_one(queue, http):
    good, bad = (
        http.post("/v1/jobs", json={"job": "costs.ask", "args": {"tokens": tokens}}, headers=bearer(push=["costs.*"]))
        for tokens in (9, -9)
    )
    assert (good.is_success, bad.is_client_error, costs_in(queue)) == (True, True, [{"tokens:m": 9}])


@pytest.mark.parametrize("cost", [-1, 1.5, True, None, "3", "{tokens}", 10**10])
def test_push_refuses_a_bad_cost(queue, cost):
    with pytest.raises(callboard.InvalidArgument, match="the cost under key 'gpu' must be"):
        queue.push(ask.bind(), limit={"gpu": cost})


def test_definition_refuses_an_unknown_argument_and_an_ignored_dict(monkeypatch):
    monkeypatch.setattr(registry, "_jobs", {})
    with pytest.raises(callboard.InvalidJob, match="did you mean 'tokens'"):
        callboard.job(name="costs.typo", limit={"k": "{token}"})(lambda tokens: tokens)
    with pytest.raises(callboard.InvalidJob, match="job_limit"):
        type("Costly", (callboard.Job,), {"limit": {"gpu": 3}, "handle": lambda _: None, "__module__": __name__})


def test_rate_counts_costs_and_why_says_when_the_next_fits():
    clock = testing.FakeClock()
    queue = testing.memory_queue(clock, cron=False)
    store = queue.store
    set_key_limit(store, "tokens:*", KeyLimit(None, 100, 60.0))
    ids = [queue.push(ask.bind(tokens)) for tokens in (60, 60, 1)]
    testing.drain(queue)
    reason = reason_of(SimpleNamespace(store=store, living=store.sessions, _keys=None, trouble=str), store.job(ids[2]))
    assert "100 in 60 s; this job costs 1, and the first in line 60; the rate allows that in" in str(reason)
    clock.advance(61)
    testing.drain(queue)
    assert queue.results(ids, timeout=0) == [60, 60, 1]


def test_cheap_job_waits_for_another_tenants_costly_one_until_its_cancel():
    queue = testing.memory_queue(testing.FakeClock(), cron=False)
    store, ids = queue.store, []
    set_key_limit(store, "tokens:*", KeyLimit(None, 100, 60.0))
    for tokens, tenant in ((50, "a"), (77, "a"), (1, "b")):
        ids.append(queue.push(ask.bind(tokens), tenant=tenant))
        testing.drain(queue)
    reason = reason_of(SimpleNamespace(store=store, living=store.sessions, _keys=None, trouble=str), store.job(ids[2]))
    assert "a costlier job keeps its turn" in reason.sentence
    assert "77" not in reason.sentence
    queue.cancel(ids[1])
    testing.drain(queue)
    assert queue.result(ids[2], timeout=0) == 1


@pytest.mark.ci
def test_pages_show_costs(monkeypatch):
    for url in without_nodes(monkeypatch):
        board = Board(url, name="ada")
        board.client.limit_key("gpu", rate=30_000_000, per=60)
        job_id = board.client.push_named("costs.ask", {}, limit={"gpu": 3_000})
        assert "3,000 under gpu" in board.page("job", id=job_id)
        assert "admitted jobs cost 0; the limit is 30,000,000 in 60 s" in board.page("work")


@pytest.mark.slow
def test_command_pushes_with_a_cost(tmp_path):
    (tmp_path / "costly.py").write_text("import callboard\n@callboard.job(name='render')\ndef render(): ...\n")
    place = Place(tmp_path)
    place.ok("push", "render", "--app", "costly", "--id", "r", "--limit", "api", "--cost", "gpu", "3")
    job = json.loads(place.ok("job", "r", "--json"))
    assert (job["keys"], job["costs"]) == (["api", "gpu"], {"gpu": 3})
