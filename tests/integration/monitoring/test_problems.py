"""Each tool reports the same problems."""

from __future__ import annotations

import html

import pasts
import pytest
from numberskit import MadeUp, read
from webkit import Board, without_nodes

import callboard
from callboard.backends.processes import Processes
from callboard.cli import status as status_command
from callboard.control import stalls
from callboard.core.leader.holds import Breaker
from callboard.core.leader.stored_holds import update_holds
from callboard.core.monitoring.changes import record_start
from callboard.core.records import QueueLimits, TermClaim
from callboard.core.scheduling.cron_reads import read_schedules
from callboard.core.scheduling.cron_ticks import fire_ticks
from callboard.core.scheduling.schedule import due, ticks_of
from callboard.runtime.metrics import of_cluster


@callboard.job(name="problems.report", queue="mail")
def report():
    pass


@pytest.fixture
def board(monkeypatch):
    for url in without_nodes(monkeypatch):
        yield Board(url, name="ada")


@pytest.fixture
def node(board):
    return MadeUp(board.client.store, "mail")


@pytest.fixture
def agreed(board, capsys):
    """Return a function that returns the problems, after checking that all tools have them."""

    def problems():
        client = board.client
        status, health = client.status(), client.queue.health()
        assert (health.status, health.problems) == (status.health, status.problems)
        status_command._show(status, client.store.store_now_ms(), as_json=False)
        printed = " ".join(capsys.readouterr().out.split())
        page = html.unescape(read(Board(client.url).page())).replace("`", "")
        for one in status.problems:
            assert one.message in printed
            assert one.text.partition(": ")[2].replace("`", "") in page
        alerts = callboard.HealthChecker(client.queue, on_alert=lambda *_: None).check_now()
        assert [one.message for _, one in alerts] == [one.message for one in status.problems if one.status != "healthy"]
        metrics = {one.name: one.samples for one in of_cluster(client.store)}
        assert {one.labels["kind"] for one in metrics["callboard_problem"]} == {one.kind for one in status.problems}
        assert ("healthy", "warning", "critical")[metrics["callboard_health"][0].value] == status.health
        return status.problems

    return problems


def brief(problems):
    return [(one.kind, one.status) for one in problems]


def test_drained_node_is_a_problem_only_while_jobs_wait_for_it(board, node, agreed):
    node.store.set_draining("n1", draining=True)
    assert agreed() == ()
    node.push("mail", 20)
    assert brief(agreed()) == [("drained", "warning")]
    assert board.client.status().summary == "mail is blocked."
    assert "drained" in read(board.page("queue", name="mail"), "h1")
    assert board.client.queue.named("other").health().status == "healthy"
    node.store.set_draining("n1", draining=False)
    assert agreed() == ()


def test_queue_with_zero_slots(board, agreed):
    MadeUp(board.client.store, "mail", slots=0).push("mail", 1)
    assert brief(agreed()) == [("no_slots", "warning")]


def test_queue_without_a_node(node, agreed):
    node.push("other", 1)
    assert brief(agreed()) == [("unserved", "warning")]


def test_nodes_without_a_leader_are_critical_once_it_has_missed_its_report(node, agreed):
    store, minute = node.store, node.store.store_now_ms() // 60_000
    store.begin_term(TermClaim("c1", "memory", 2, "gone"))
    pasts.write(store, [pasts.leaders_minute(minute - 3)])
    assert brief(agreed()) == [("leader", "critical")]
    pasts.write(store, [pasts.leaders_minute(minute - 1)])
    assert brief(agreed()) == [("leader", "warning")]


def test_failing_job_type_names_its_error_and_deploy_until_it_works_again(node, agreed, monkeypatch):
    store = node.store
    record_start(store, "shop", "n1", "v2", "v1")
    minute = store.store_now_ms() // 60_000
    monkeypatch.setattr(store, "store_now_ms", lambda: (minute + 1) * 60_000)
    pasts.write(store, [pasts.pools_minute(minute, [("mail", "send", 1, 0.1, 20, "KeyError")])])
    (problem,) = agreed()
    assert problem.message == "send keeps failing: 20 of 21 recent runs failed with KeyError; it began after deploy v2"
    pasts.write(store, [pasts.pools_minute(minute + 1, [("mail", "send", 3, 0.1)])])
    assert agreed() == ()


def test_held_retries_are_a_failing_job_type_and_a_paused_name_is_no_fault(node, agreed):
    def hold(holds, now_ms):
        breaker = Breaker(
            since_ms=now_ms,
            error="OSError",
            trial_ms=now_ms,
            pause_ms=10_000,
            lapses_ms=now_ms + 86_400_000,
            versions=0,
        )
        return holds._replace(breakers={"send": breaker}, paused={"sync": now_ms})

    update_holds(node.store, hold)
    failing, paused = agreed()
    assert brief([failing, paused]) == [("failing", "warning"), ("paused", "healthy")]
    assert failing.text == "send keeps failing: its runs failed with OSError, so retries are held until one completes"


@pytest.mark.parametrize("is_killed", [False, True])
def test_pages_promise_no_work_of_a_node_that_was_killed(board, node, monkeypatch, is_killed):
    board.client.queue.schedules.put("nightly", report.bind(), "0 3 * * *")
    node.push("mail", 1)
    node.start(node.take("mail", 1))
    monkeypatch.setattr(Processes, "has_ended", lambda _self, _boot_id: is_killed)
    runs_now, _, rest = read(board.page("queue", name="mail")).partition("Runs now")[2].partition("Up next")
    assert ("charge" in runs_now, "Lost with their node" in rest) == (not is_killed, is_killed)
    assert ("No node runs" in read(board.page("schedule"), "h1")) is is_killed


def tick(node, late_ms):
    """Decide the only entry's next tick, so much after its time."""
    (row,) = read_schedules(node.store)
    decision = due(row, due(row, row.last_tick_ms).next_ms + late_ms)
    fire_ticks(node.store, node._epoch, ticks_of(row, decision))


def test_cron_run_that_failed_is_a_problem_until_the_next(board, node, agreed):
    board.client.queue.schedules.put("nightly", report.bind(), "0 3 * * *")
    tick(node, 0)
    node.end("mail", 1, "KeyError")
    (problem,) = agreed()
    assert (problem.kind, problem.name, problem.queue) == ("cron_failed", "problems.report", "mail")
    tick(node, 0)
    assert agreed() == ()


def test_cron_run_that_was_skipped_is_a_problem_until_the_next(board, node, agreed):
    board.client.queue.schedules.put("nightly", report.bind(), "0 3 * * *", missed="skip")
    tick(node, 3_600_000)
    assert brief(agreed()) == [("cron_skipped", "warning")]
    tick(node, 0)
    assert agreed() == ()


@pytest.mark.parametrize(("waiting", "is_stalled"), [(0, True), (1, False)])
def test_only_a_full_queue_excuses_a_late_cron_tick(board, node, monkeypatch, waiting, is_stalled):
    board.client.queue.schedules.put("often", report.bind(), "* * * * *")
    board.client.queue.push_many([report.bind()] * waiting, delay=86_400)
    node.store.set_limits("mail", QueueLimits(max_depth=1))
    now_ms = node.store.store_now_ms() + 300_000
    monkeypatch.setattr(node.store, "store_now_ms", lambda: now_ms)
    monkeypatch.setattr(stalls, "CONFIRM_S", 0.01)
    assert bool(stalls.read_stalls(node.store)) is is_stalled
