"""The benchmark's own parts: they are measured by, so they are tested."""

from __future__ import annotations

import asyncio
import gc
import itertools
import os
import runpy
import shutil
import signal
import socket
import subprocess
import sys
import time
import weakref
from collections import Counter
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from xml.etree import ElementTree as ET

import pytest
from kit import ROOT

sys.path.append(str(ROOT / "benchmarks"))  # its modules are scripts that lie beside each other
import answers
import calls
import calltrial
import contenders
import goals
import headline
import headlinereport
import loadreport
import loadtrial
import measure
import network
import places
import plot
import processes
import realwork
import report
import startup
import steady
import steadytrial
import summary
import trial
import venvs
import works
from kit import eventually, stands_still
from peers import callers, evidence
from results import Results, check_idle, load

PEERS = Path(evidence.__file__).parent
REAL = {
    *(f"real {kind}{shape.name}" for shape in realwork.SHAPES for kind in ("", "cpu ", "push ")),
    *(f"real {name}" for name in realwork.WAITS),
}
LOADS = {
    f"{load.name} {name}" for _, _, tables in loadreport.SECTIONS for columns, _, name, _ in tables for load in columns
}
CALLS = {
    calls.metric(load, count, unit)
    for load in calls.MEASURES
    for count in (*calls.CALLERS, 1_000)
    for unit in calls.UNITS
}
STEADY = {
    f"{load.name} {unit}"
    for load in (*steady.LOADS, steady.BEFORE_SNAPSHOT, steady.SNAPSHOT)
    for unit in steady.COLUMNS
}
README = (ROOT / "README.md").read_text()


def test_evidence_of_several_processes_is_in_one_file(tmp_path):
    path = tmp_path / "evidence"
    evidence.create(path, 100)
    marks = evidence.marks_of(path)
    code = "import sys, evidence\nfor n in map(int, sys.argv[1:]): evidence.mark(n)"
    for numbers in (["0", "2"], ["1", "99"]):
        variables = {**os.environ, evidence.VARIABLE: str(path), "PYTHONPATH": str(PEERS)}
        subprocess.run([sys.executable, "-c", code, *numbers], env=variables, check=True)
    assert [n for n, at in enumerate(marks) if at] == [0, 1, 2, 99]
    assert all(0 < at <= time.monotonic_ns() for at in marks if at)
    assert marks[1] > marks[0]


@pytest.mark.linux
def test_cpu_and_memory_of_a_tree_with_its_ended_children():
    code = (
        "import subprocess, sys, time\n"
        "burn = 'import time\\nwhile time.process_time() < 0.2: pass'\n"
        "subprocess.run([sys.executable, '-S', '-c', burn])\n"
        "print(flush=True)\nsys.stdin.read()"
    )
    with subprocess.Popen([sys.executable, "-S", "-c", code], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as parent:
        parent.stdout.readline()
        assert measure.tree(parent.pid) == [parent.pid]
        assert 0.15 < measure.cpu_s(parent.pid) < 2.0
        memory = measure.memory([parent.pid])
        parent.stdin.close()
    assert 1 < memory.pss_mb <= memory.rss_mb < 200
    assert measure.cpu_s(None) == 0.0


def test_a_goal_is_reached_against_the_best_peer():
    results = Results()
    results.add("callboard-redis-thread", {"drain noop": 70_000.0, "idle p50": 2.0, "bytes": 31.0})
    results.add("dramatiq", {"drain noop": 1_000.0, "idle p50": 4.0})
    results.add("saq", {"drain noop": 2_000.0, "idle p50": 1.0})
    results.add("huey-sqlite", {"drain noop": 9_000.0})  # on another place: no rival
    results.add("sidekiq", {"drain noop": 9_000.0})  # in another language: it has a goal of its own
    rows = {row[0]: row[1:] for row in goals.rows(results)}
    assert rows["drain on Redis, thread, against the fastest peer"] == ["30 x", "35.0 x (saq)", "met", "", "-"]
    latency = rows["idle latency p50 on Redis against the best peer"]
    assert latency == ["at most 0.9 x", "2.00 x (saq)", "**not met**", "", "-"]
    assert rows["drain on SQLite, thread, against the fastest peer"][1:3] == ["-", "not measured"]
    assert rows["bytes of a waiting job on Redis"][:3] == ["at most 30 bytes", "31.0 bytes", "**not met**"]
    assert rows["bytes of a waiting job on PostgreSQL"][1:3] == ["-", "not measured"]


def test_peer_far_behind_the_best_decides_no_goal():
    results = Results()
    results.add("callboard-redis-thread", {"drain noop": 50_000.0, "idle p50": 2.0})
    results.add("dramatiq", {"drain noop": 2_000.0, "idle p50": 90.0})
    results.add("saq", {"drain noop": 1_900.0, "idle p50": 50.0})
    results.add("huey-redis", {"drain noop": 100.0, "idle p50": 1.0})
    results.add("taskiq", {"drain noop": 100.0, "idle p50": 1.1})
    results.add("arq", {"drain noop": 100.0, "idle p50": 9.0})
    decisive = goals.deciding(results)
    assert {"callboard-redis-thread", "dramatiq", "saq", "huey-redis", "taskiq", "sidekiq", "graphile"} <= decisive
    assert "arq" not in decisive


def test_published_figures_match_the_results():
    results = load(PEERS.parent / "results.json")
    assert (PEERS.parent / "RESULTS.md").read_text() == headlinereport.page(results), "run: make bench ARGS=--report"
    assert summary.update_readme(README, results) == README


def test_summary_compares_with_the_best_python_queue_and_computes_the_losses():
    results = Results(about={"cores": 2})
    for value in (1_234, 1_236):
        results.add("callboard-redis-process", {"drain noop": value, "pss": value, "idle p50": 30, "single push": 21})
    for name, value in (("saq", 20), ("dramatiq", 10), ("bullmq", 99)):
        results.add(name, dict.fromkeys(("drain noop", "pss", "idle p50", "single push"), value))
    assert summary.table(results).splitlines()[2:] == [
        r"| backlog of empty jobs from a bulk push: jobs/s, Redis | 1,200 | 20\* (SAQ) | ahead, 62 x |",
        r"| single pushes/s, Redis | 21 | 20\* (SAQ) | level |",
        r"| ms from push to start, Redis | 30 | 10\* (Dramatiq) | **behind, 3 x** |",
        r"| workers' MiB, Redis | 1,200 | 10\* (Dramatiq) | **behind, 120 x** |",
    ]
    readme = summary.update_readme(README, results)
    assert r"| workers' MiB, Redis | 1,200 | **10\* (Dramatiq)** |" in readme
    assert "ms from push to start" not in readme
    assert "single pushes/s" not in readme


def test_a_headline_is_of_the_default_executor_or_names_its_own():
    results = Results(about={"cores": 2})
    for name, value in (("asyncio", 1), ("process", 2), ("oban", 4)):
        results.add(f"steady-{name}", {"light p50": value, "burst p99": 3 * value})
    assert [row.split(" | ")[:2] for row in summary.table(results).splitlines()[2:]] == [
        ["| 100 jobs/s on three nodes: median wait, ms", r"2\*"],
        ["| 100 jobs/s after a quiet minute: wait at p99, ms (`asyncio` executor)", r"3\*"],
    ]


@pytest.fixture(autouse=True)
def scripts_on_the_path(monkeypatch):
    """A whole run imports this file before it forks its workers, and xdist then resets their path."""
    monkeypatch.setattr(sys, "path", [*sys.path, str(PEERS.parent)])


@pytest.fixture
def bench(monkeypatch):
    """run.py with trials that measure nothing. Those of the contenders in `broken` fail after their values."""
    main = runpy.run_path(str(PEERS.parent / "run.py"))["main"]
    state = SimpleNamespace(main=lambda *arguments: main(list(map(str, arguments))), ran=[], broken=set())

    class Instant(trial.Trial):
        def run(self):
            state.ran.append(self._contender.name)
            self.values = {figure.measure: 5.0 for figure in summary.FIGURES}
            if self._contender.name in state.broken:
                raise processes.Failed("its worker ended")

    for name, value in {"Trial": Instant, "_TRIALS": {}, "_install": lambda *_: True, "_rows": lambda *_: []}.items():
        monkeypatch.setitem(main.__globals__, name, value)
    monkeypatch.setattr(startup, "measured", lambda *_, **__: {"first job, ms": [700.0, 900.0]})
    return state


@pytest.mark.ci
@pytest.mark.linux
def test_run_keeps_its_results_after_a_failure_and_resumes_the_missing_turns(bench, tmp_path):
    bench.broken = {"calls-restate"}
    with pytest.raises(SystemExit, match="failed: calls-restate"):
        bench.main("--output", tmp_path, "--repetitions", 2)
    assert Counter(bench.ran) == {one.name: 1 if one.name in headline.ONCE else 2 for one in headline.PLAN}
    assert "| Restate | its worker ended |" in (tmp_path / "RESULTS.md").read_text()
    assert "| first job, ms | 800 (700-900) |" in (tmp_path / "RESULTS.md").read_text()
    bench.ran, bench.broken = [], set()
    bench.main("--output", tmp_path, "--repetitions", 2, "--resume")
    assert bench.ran == ["calls-restate"] * 2
    assert "did not run" not in (tmp_path / "RESULTS.md").read_text()
    assert len(summary.compare(load(tmp_path / "results.json"))) == len(summary.FIGURES)
    with pytest.raises(SystemExit, match="the results have size"):
        bench.main("--output", tmp_path, "--quick", "--resume")


@pytest.mark.ci
@pytest.mark.linux
def test_renewing_a_part_keeps_the_other_figures(bench, tmp_path):
    before = load(Path(shutil.copy(PEERS.parent / "results.json", tmp_path)))
    bench.main("--output", tmp_path, "--renew", "steady", "failover", "--repetitions", 1)
    after = load(tmp_path / "results.json")
    assert set(bench.ran) == {one.name for one in contenders.ORDINARY_DAY}
    assert after.values["calls-restate"] == before.values["calls-restate"]
    assert after.of("steady-asyncio", "light p50") == [5.0]
    for text in (summary.table(after), summary.update_readme(README, after)):
        assert text.index("median wait") < text.index("backlog of")
    after.parts[-1] |= {"version": "9.0.0", "commit": "new"}
    assert "version 9.0.0 (commit new) for rows 1, 2" in summary.update_readme(README, after)


@pytest.mark.ci
@pytest.mark.parametrize(
    ("ours", "peer", "name", "theirs"),
    [
        ("steady-process", "steady-awa", "light push cpu", 1),
        ("calls-postgresql", "calls-dbos", "call steps 64 commits", 1),
        ("callboard-postgresql-process", "graphile", "drain noop", 9e6),
        ("app-node-late", "app-worker-late", "app pss", 1),
    ],
)
def test_a_loss_in_any_table_is_marked_and_the_worst_is_in_the_summary(ours, peer, name, theirs):
    results = load(PEERS.parent / "results.json")
    for values in results.values.values():  # else the published figures decide whether another peer is ahead
        if name in values:
            values[name] = [theirs]
    results.values.setdefault(ours, {})[name] = [770_000.0] * 2
    results.values.setdefault(peer, {})[name] = [theirs]
    top, _, tables = headlinereport.page(results).partition("\n## An ordinary day")
    assert "| 770,000 |" in top
    assert "▼ 770,000" in tables
    results.values[ours][name] = [theirs] * 2
    assert headlinereport.page(results).count("| ▼") == tables.count("| ▼") - 1


def test_a_plain_run_has_a_backlog_of_each_peer_on_postgresql_also_in_batches():
    peers = {one.environment for one in contenders.CONTENDERS if one.place == "postgresql"}
    backlogs = [one for one in headline.PLAN if one.place == "postgresql" and one.measures & {"noop", "backlog"}]
    assert {one.environment for one in backlogs if "BENCH_BATCH" not in one.variables} == peers
    batching = {one.environment for one in backlogs if "BENCH_BATCH" in one.variables}
    assert peers - batching == {"callboard", "dbos", "procrastinate"}


def test_the_summary_names_the_batch_size_of_the_best_peer():
    results = Results()
    results.add("load-postgresql", {"backlog plain rate": 900})
    for name, rate in (("pgqueuer", 100), ("pgqueuer-100", 600), ("pgqueuer-1000", 500)):
        results.add(name, {"drain noop": rate})
    assert r"| 600\* (PgQueuer with batches of 100) | ahead, 1.5 x |" in summary.table(results)
    results.add("pgqueuer-1000", {"drain noop": 3_100})  # a median of 1,800
    assert "(PgQueuer with batches of 1,000) | **behind, 2 x** |" in summary.table(results)
    assert summary.without_backlog(results) == " The backlogs leave out oban-py and awa."


@pytest.fixture
def agent_of(monkeypatch):
    """Make the pushing program of a peer that has these functions."""
    monkeypatch.syspath_prepend(PEERS)
    agent = runpy.run_path(str(PEERS / "agent.py"))["Agent"]
    return lambda **functions: agent(SimpleNamespace(**functions))


def steady_load(agent, jobs):
    arguments = {"first": 0, "arrivals_s": [0.0] * jobs, "job_s": 0.0, "tenants": 0}
    return asyncio.run(agent.carry_out("steady", arguments))


def test_the_pusher_collects_garbage_before_a_load_and_keeps_no_finished_task(agent_of, monkeypatch):
    events, tasks, alive = [], weakref.WeakSet(), []
    monkeypatch.setattr(gc, "collect", lambda: events.append("collect"))

    async def push_steady(_n, _job_s):
        events.append("push")
        tasks.add(asyncio.current_task())
        alive.append(len(tasks))

    agent = agent_of(push_steady=push_steady, is_idle=lambda: True)
    steady_load(agent, 50)
    asyncio.run(agent.carry_out("until_idle", {}))
    assert events == ["collect", *["push"] * 50]
    assert max(alive) < 5


def test_a_failed_push_fails_a_steady_load_with_its_own_error(agent_of):
    async def push_steady(_n, _job_s):
        raise ValueError("the store is full")

    with pytest.raises(ValueError, match="the store is full"):
        steady_load(agent_of(push_steady=push_steady), 3)


def test_an_open_snapshot_is_measured_only_by_its_name():
    for only in ("", "@postgresql", "asyncio"):
        assert "snapshot-asyncio" not in contenders.chosen(only)
    assert "snapshot-asyncio" in contenders.chosen("snapshot-")


@pytest.mark.slow
@pytest.mark.linux
def test_all_loads_of_an_ordinary_day_are_measured():
    contender = replace(contenders.BY_NAME["steady-far-asyncio"], measures=steady.MEASURES)
    with places.Places() as empty:
        once = steadytrial.SteadyTrial(contender, empty, trial.Size(0.01, 1, 1, 1, 1.0), 0.0)
        once.run()
    assert {name for name, value in once.values.items() if value > 0} == STEADY


@pytest.mark.slow
@pytest.mark.linux
def test_an_idle_node_is_measured():
    ((store, *rates),) = runpy.run_path(str(PEERS.parent / "idle.py"))["rows"](["pgbouncer"], 1, 0.0, 6.0)
    assert (store, [float(rate) > 0 for rate in rates]) == ("PostgreSQL behind PgBouncer", [True, True])


@pytest.mark.slow
@pytest.mark.linux
def test_failover_is_measured():
    with places.Places() as empty:
        backend, *times_s = runpy.run_path(str(PEERS.parent / "failover.py"))["row"](empty, "redis", 1)
    assert (backend, [float(time_s) >= 0 for time_s in times_s]) == ("Redis", [True, True])


@pytest.mark.linux
def test_no_trial_begins_after_the_time_limit(bench, tmp_path):
    bench.main("--output", tmp_path, "--limit-s", -1)
    assert bench.ran == []
    assert "| Restate | the run was stopped early" in (tmp_path / "RESULTS.md").read_text()


@pytest.mark.linux
def test_another_checkout_takes_turns_with_this_one(bench, tmp_path, capsys):
    (tmp_path / ".venv/bin").mkdir(parents=True)
    (tmp_path / ".venv/bin/python").touch()
    bench.main("--output", tmp_path, "--only", "calls-redis,calls-dbos", "--beside", tmp_path, "--repetitions", 2)
    assert set(bench.ran[:3]) == set(bench.ran[3:]) == {"calls-redis", f"calls-redis@{tmp_path}", "calls-dbos"}
    assert "| call plain 64 rate | 5.0 (5.0-5.0) | 5.0 (5.0-5.0) | 1.00 |" in capsys.readouterr().out


@pytest.mark.parametrize("option", ["--all", "--quick", "--only=rq", "--measures=plain", "--drain-s=3"])
def test_only_a_plain_run_writes_the_published_figures(option):
    parse = runpy.run_path(str(PEERS.parent / "run.py"))["parse"]
    assert parse([]).output == PEERS.parent.resolve() != parse([option]).output
    with pytest.raises(SystemExit):
        parse([option, "--output", str(PEERS.parent)])


@pytest.mark.parametrize("load", calls.LOADS, ids=lambda load: load.name)
def test_a_wrong_result_fails_its_load(load):
    # On one key, 1 is right for either caller, but not for both.
    peer = SimpleNamespace(**{load.function: lambda _: asyncio.sleep(0, 1 if load.one_key else 2)})
    with pytest.raises(ValueError, match="wrong result"):
        asyncio.run(callers.measure(peer, load.function, callers=2, duration_s=0, children=2, one_key=load.one_key))


@pytest.mark.slow
@pytest.mark.linux
def test_all_calls_are_measured_and_counted_on_a_server_on_the_disk(monkeypatch):
    monkeypatch.setattr(calls, "MANY", 2)
    with places.Places() as empty:
        once = calltrial.CallTrial(contenders.BY_NAME["calls-postgresql"], empty, trial.Size(0.0, 3, 1, 1, 1.0), 0.0)
        once.run()
        assert f"\0{places.DISK}/" in Path(f"/proc/{empty.pid('postgresql')}/cmdline").read_text()
    cases = [("gather", 3), *((load.name, count) for load in calls.LOADS for count in (1, 2))]
    assert once.values.keys() == {calls.metric(*case, unit) for case in cases for unit in calls.UNITS}
    assert once.values["call steps 1 statements"] > once.values["call steps 1 commits"] > callers.STEPS


@pytest.mark.parametrize(("reached", "word"), [(9.9, "**not met**"), (10.0, "met"), (20.0, "met")])
def test_more_is_better_unless_a_goal_says_less(reached, word):
    more = goals.Goal("", 10, lambda _: None)
    assert more.verdict((reached, "")) == word
    less = goals.Goal("", 1, lambda _: None, less=True)
    assert [less.verdict((value, "")) for value in (1.1, 1.0, 0.5)] == ["**not met**", "met", "met"]


def test_each_goal_speaks_of_contenders_that_exist():
    every = {
        "drain noop": 1.0,
        "bulk push": 1.0,
        "single push": 1.0,
        "idle p50": 1.0,
        "idle p99": 1.0,
        "rss": 1.0,
        "bytes": 1.0,
        "cpu sleep 10 ms": 1.0,
        **dict.fromkeys(REAL | LOADS | CALLS | STEADY, 1.0),
    }
    results = Results()
    for one in contenders.CONTENDERS:
        results.add(one.name, every)
    for row in goals.rows(results):
        assert row[2].startswith(("1.00 ", "0.00 MiB")), row
        assert "-" not in row[4:], row


def about(command, **other):
    return {
        "started": "2026-01-01 00:00",
        "machine": "m",
        "load": 0.1,
        "command": command,
        "version": "1.0.0",
        "commit": f"at-{command}",
        "seed": 1,
        "repetitions": 2,
        "size": {"drain_s": 1.0, "pings": 3},
        **other,
    }


def test_parts_add_up_to_one_page_and_a_later_one_replaces_an_earlier_one():
    results = Results()
    for command, rates in (
        ("one", {"rq": 100.0, goals.THREAD: 1.0}),
        ("two", {"arq": 1.0}),
        ("three", {"arq": 50.0}),
        ("four", {goals.THREAD: 4_000.0}),
    ):
        results.begin(about(command), list(rates))
        for name, rate in rates.items():
            results.add(name, {"drain noop": rate})
        if command == "two":
            results.failures["arq"] = "it ended"
    page = report.page(results)
    assert "| 30 x | 40.0 x (rq) | met |" in goals.table(results)
    assert "| arq | 50 |" in page
    assert "commit at-one, at-three, at-four," in page
    assert [f"`{command}`" in page for command in ("one", "two", "three", "four")] == [True, False, True, True]
    assert "it ended" not in page


@pytest.mark.parametrize("other", [{"machine": "another"}, {"size": {"drain_s": 2.0, "pings": 3}}])
def test_a_part_that_can_not_be_compared_is_refused(other):
    results = Results()
    results.begin(about("one"), ["rq"])
    with pytest.raises(SystemExit, match=f"have {next(iter(other))}"):
        results.begin(about("two", **other), ["arq"])


def test_part_with_fewer_repetitions_joins_and_loads_name_their_commit():
    results = Results()
    results.begin(about("one"), ["rq"])
    results.begin(about("two", repetitions=1), ["remote-dbos"])
    results.add("remote-dbos", {"arrival key commits": 3.0})
    page = report.page(results)
    assert "up to 2 repetitions" in page
    assert "Measured at commit at-two." in page
    assert "| DBOS, postgresql, +2 ms | - | 3.00 |" in page


@pytest.mark.parametrize(
    ("name", "metric", "section"),
    [("callboard-mysql-thread", "idle p50", "MySQL"), ("load-dbos", "reply quiet ms", "Production loads")],
)
def test_results_of_another_machine_stay_in_their_own_section(name, metric, section):
    results = Results()
    results.begin(about("one", machine="first"), ["rq"])
    results.begin(about("two", machine="second"), [name])
    results.add(name, {metric: 765.0})
    page = report.page(results)
    [text] = [text for text in page.split("\n## ") if "| 765.0" in text]
    assert text.startswith(section)
    assert "this section only: second." in text
    assert "| first |" in page
    assert "| RQ (fork a job) | the run was stopped early" in page


def test_latency_delays_a_round_trip():
    with (
        socket.create_server((network.HOST, 0)) as server,
        closing(network.Latency(server.getsockname()[1], 20)) as latency,
        socket.create_connection((network.HOST, latency.port)) as client,
        server.accept()[0] as accepted,
    ):
        started_s = time.monotonic()
        client.sendall(b"a")
        accepted.sendall(accepted.recv(1))
        assert client.recv(1) == b"a"
        assert time.monotonic() - started_s > 0.015


def test_the_places_and_the_scripts_are_all_of_a_run():
    parts = [
        "@redis",
        "@redis-everysec",
        "@sqlite",
        "@postgresql",
        "@mariadb,@mysql",
        "growth,leader,failover,idle,startup",
        "streams,backlogs,keys,sleepers,api",
        "@restate",
    ]
    assert sorted(name for part in parts for name in contenders.chosen(part)) == sorted(contenders.chosen(""))
    assert contenders.chosen("rq,redis-thread") == [goals.THREAD, "rq"]


@pytest.mark.slow
@pytest.mark.linux
def test_the_start_counts_until_the_first_job(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPYCACHEPREFIX", str(tmp_path / "compiled"))
    begun_s = time.monotonic()
    push_cpu_ms, start_cpu_ms, start_ms = startup._first_job(f"sqlite:///{tmp_path}/jobs.db", tmp_path).values()
    assert push_cpu_ms > 0
    assert start_cpu_ms > 0
    assert 0 < start_ms / 1000 < float((tmp_path / "started").read_text()) - begun_s


def test_a_drain_is_over_when_each_job_has_run():
    marks = [0, 0, 0, 0]
    watch, seen = trial.Watch(marks, 1, 3), []
    for number in (1, 3, 2):
        marks[number] = 1
        seen.append(watch.over())
    assert seen == [False, False, True]


@pytest.mark.ci
@pytest.mark.linux
def test_the_bytes_of_a_waiting_job_are_what_its_store_grows_by(monkeypatch):
    monkeypatch.setattr(trial, "ROOM_BYTES", 50_000)
    weighed = replace(contenders.BY_NAME["callboard-sqlite-thread"], measures=frozenset({"bytes"}))
    with places.Places() as empty:
        once = trial.Trial(weighed, empty, trial.Size(0.1, 1, 1, 1, 1.0), 0.0)
        once.run()
    assert len(b"\x81\xa1a\x81\xa1n\xcd..") < once.values["bytes"] < 1_000


@pytest.mark.parametrize(
    ("name", "slots", "wave_ms", "recorded_ns", "most"),
    [("sleep 100 ms", 10, 100, 0, 100), ("http", 100, 100, 0, 1_000), ("compute 10 ms", 10, 50, 7, 200)],
)
def test_slots_that_never_rest_have_the_highest_possible_rate_and_no_more(name, slots, wave_ms, recorded_ns, most):
    (work,) = [one for one in (*works.WORKS, works.HTTP) if one.name == name]
    ends_ns = [7 + wave * wave_ms * 1_000_000 for wave in range(1, 11) for _ in range(slots)]
    assert measure.rate(ends_ns, work.begun_ns(ends_ns[0], recorded_ns)) == most


@pytest.mark.linux
def test_no_thread_of_a_suspended_worker_goes_on(tmp_path):
    program = (
        "import os, threading as t\nfor _ in range(10): t.Thread(target=t.Event().wait).start()\n"
        "print(os.getpid(), flush=True)"
    )
    workers = processes.Workers([[sys.executable, "-c", program]], dict(os.environ), tmp_path)
    try:
        pid = int(eventually((tmp_path / "worker.log").read_text, 60, "its threads have started"))
        for _ in range(100):
            workers.suspend()
            assert stands_still(pid)
            workers.send_signal(signal.SIGCONT)
    finally:
        workers.stop()


@pytest.mark.slow
@pytest.mark.linux
def test_all_real_work_is_measured():
    with places.Places() as empty:
        once = trial.Trial(contenders.BY_NAME["real-thread-redis"], empty, trial.Size(0.1, 10, 1, 1, 1.0), 0.0)
        once.run()
    assert {name for name, value in once.values.items() if value > 0} == REAL


@pytest.mark.slow
@pytest.mark.linux
@pytest.mark.parametrize("limit", ["capped-sqlite", "admitting-sqlite", "admitting-redis"])
def test_the_bare_limits_of_keys_and_tenants_are_measured(limit):
    with places.Places() as empty:
        once = trial.Trial(contenders.BY_NAME[f"real-{limit}"], empty, trial.Size(0.1, 150, 1, 1, 1.0), 0.0)
        once.run()
    assert all(once.values[f"real {name}"] > 0 for name in ("plain", "keys", "tenants"))
    assert "real own key" not in once.values


@pytest.mark.slow
@pytest.mark.linux
def test_all_production_loads_are_measured(monkeypatch):
    if not shutil.which("ss"):  # only the count of round trips needs it
        ticks = itertools.count()
        monkeypatch.setattr(loadtrial, "requests_to", lambda _port: Counter(client=next(ticks)))
    values = {}
    with places.Places() as empty:
        for name in ("remote-redis", "fleet-redis"):
            once = loadtrial.LoadTrial(contenders.BY_NAME[name], empty, trial.Size(0.1, 20, 1, 1, 1.0), 0.0)
            once.run()
            values |= once.values
    assert LOADS - values.keys() == set()
    assert values["arrival plain trips"] >= 1


def test_goal_metrics_are_measured_in_each_repetition():
    asked = set()

    class Asked(Results):
        def median(self, name, measure):
            asked.add(measure)
            return super().median(name, measure)

    goals.rows(Asked())
    works = {name.partition(" ")[2] for name in asked if name.startswith(("drain ", "cpu "))}
    assert "sleep 10 ms" in works
    assert not works & contenders.ONCE
    assert "bytes" in contenders.BY_NAME[goals.THREAD].repeated


def test_the_page_names_who_did_not_run_and_its_plots_are_whole(tmp_path):
    results = Results(
        about={
            "started": "2026-01-01 00:00",
            "machine": "m",
            "load": 0.1,
            "command": "c",
            "commit": "x",
            "seed": 1,
            "repetitions": 2,
            "size": {"drain_s": 1.0, "pings": 3},
            "versions": {"rq": "1"},
            "servers": {"redis": "7"},
        }
    )
    results.failures["oban"] = "needs a newer Python"
    results.add("rq", {"drain noop": 100.0})
    results.add("rq", {"drain noop": 300.0})
    results.save(tmp_path / "results.json")
    report.write(load(tmp_path / "results.json"), tmp_path)
    page = (tmp_path / "RESULTS.md").read_text()
    assert "| oban-py | needs a newer Python |" in page
    assert "| RQ (fork a job) | 200 (100-300) |" in page
    for _, file, _, _ in report.PLOTS:
        ET.parse(tmp_path / "plots" / f"{file}.svg")  # noqa: S314 - written a moment ago
    assert f"plots/{report.PLOTS[0][1]}.svg" in page


def test_a_dot_lies_between_its_minimum_and_maximum_on_the_axis():
    text = plot.dots("t", "u", [plot.Row("a & b", [10.0, 100.0, 1_000.0])])
    picture = ET.fromstring(text)  # noqa: S314 - as above
    space = "{http://www.w3.org/2000/svg}"
    dot = picture.find(f"{space}circle")
    lines = [line for line in picture.findall(f"{space}line") if line.get("stroke") == plot.THEIRS]
    assert [float(lines[0].get(end)) for end in ("x1", "x2")] == [plot.LEFT, plot.LEFT + plot.WIDTH]
    assert float(dot.get("cx")) == plot.LEFT + plot.WIDTH / 2


def test_a_reason_is_the_last_line_without_addresses():
    output = "a\nERROR: no https://user:secret@host/simple/x/ for it\n\n"
    assert venvs.redacted_reason(output) == "ERROR: no <address> for it"
    assert venvs.redacted_reason("") == "it said nothing"


def test_sidekiq_is_left_out_with_a_word_where_ruby_is_missing(monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(venvs.Unavailable, match="needs Ruby, and this machine has none"):
        processes.program_of(contenders.BY_NAME["sidekiq"])
    ruby = tmp_path / "ruby"
    ruby.write_text("#!/bin/sh\necho\n")  # one without packages
    ruby.chmod(0o755)
    with pytest.raises(venvs.Unavailable, match="ruby-sidekiq in Debian"):
        processes.program_of(contenders.BY_NAME["sidekiq"])


@pytest.mark.ci
def test_the_server_that_jobs_call_answers_them(monkeypatch, tmp_path):
    path = tmp_path / "evidence"
    evidence.create(path, 2)
    monkeypatch.setenv(evidence.VARIABLE, str(path))
    server = answers.Answers()
    try:
        code = "import asyncio, sys, work; asyncio.run(work.http(1, int(sys.argv[1])))"
        subprocess.run(
            [sys.executable, "-c", code, str(server.port)],
            check=True,
            cwd=PEERS,
            env={**os.environ, "PYTHONPATH": str(PEERS)},
        )
    finally:
        server.close()
    assert [bool(at) for at in evidence.marks_of(path)] == [False, True]


@pytest.mark.slow
@pytest.mark.linux
def test_callboard_alone_is_measured_on_both_stores():
    command = [sys.executable, str(PEERS.parent / "alone.py"), "--jobs", "200", "--pings", "3"]
    reported = subprocess.run(command, capture_output=True, text=True, check=True, timeout=100).stdout
    rows = [line.split("|")[1:-1] for line in reported.splitlines() if line.startswith(("| memory", "| sqlite"))]
    names = [f"{store}, {executor}" for executor in ("thread", "process") for store in ("memory", "sqlite")]
    assert [row[0].strip() for row in rows] == names
    assert all(float(value.replace(",", "")) > 0 for row in rows for value in (row[1], *row[4:]))


@pytest.mark.ci
def test_results_are_not_recorded_under_load(tmp_path):
    check_idle(ROOT / "benchmarks", 1.0, 2)
    check_idle(tmp_path, 18.0, 2)
    with pytest.raises(SystemExit, match="the load is 18"):
        check_idle(ROOT / "benchmarks", 18.0, 2)
