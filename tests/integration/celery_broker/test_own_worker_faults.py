"""`celery worker` across its own death, a shutdown, and the loss of its node or its store."""

from __future__ import annotations

import os
import signal

import pytest
import servers
from brokerkit import WAIT_S, Project
from kit import eventually
from ownworkerkit import CELERY, own_worker, sidecar_pid, wait_ended
from servers import shared

from callboard.config.stores import migrate_store

pytestmark = pytest.mark.slow


@pytest.fixture
def shop(tmp_path):
    with Project(tmp_path) as project:
        yield project


@pytest.mark.parametrize(
    ("store", "victim"), [("sqlite", "worker"), ("postgresql", "all"), ("mariadb", "all"), ("redis", "all")]
)
def test_after_a_kill_only_acks_late_tasks_start_again_and_a_lost_one_fails_its_chord(shop, store, victim):
    if store != "sqlite":
        database = shared.redis_database() if store == "redis" else shared.database(store, migrate_store)
        shop.env["CALLBOARD_STORE"] = shop.enter_context(database)
    with own_worker(shop, "-c", "2") as worker:
        shop("[outcome(now.delay()) for _ in range(10)]")  # short tasks make the node prefetch
        body, _ = shop("[chord([early.si('early').set(task_id='once'), now.si()], note.s())(), sends.delay('sends')]")
        shop.wait_line("early")
        shop.wait_line("sends")
        waiting = shop("[note.apply_async([n], countdown=n % 2) for n in range(20)]")
        sidecar = sidecar_pid(shop)
        (worker.kill_all if victim == "all" else worker.kill)()
        worker.wait()
        wait_ended([sidecar])
    with own_worker(shop):
        assert [shop.outcome("once"), shop.outcome(body)] == ["WorkerLostError", "ChordError"]
        assert shop.wait_state("once", "failed").error_kind == "NodeLost"
        shop.wait_line("sends", 2)
        shop.release("sends")
        assert list(map(shop.outcome, [*waiting, "sent-by-a-task"])) == [*range(20), "sent"]
        assert {shop.ledger.count(str(line)) for line in ("early", "sent", *range(20))} == {1}
        assert len(shop.queue.jobs(tag="sent-by-a-task")) == 1
        assert shop(f"app.control.ping(timeout={WAIT_S})") == [{"w1@shop": {"ok": "pong"}}]


@pytest.mark.parametrize("pool", ["prefork", "threads", "solo"])
def test_a_warm_shutdown_waits_for_a_task_and_leaves_the_rest_to_a_node(shop, pool):
    with own_worker(shop, "-P", pool, "-c", "1") as worker:
        running = shop("early.delay('long')")
        shop.wait_line("long")
        waiting = shop("[note.delay(n) for n in range(5)]")
        os.kill(sidecar_pid(shop), signal.SIGTERM)  # as systemd does
        worker.terminate()
        with shop.worker():
            assert list(map(shop.outcome, waiting)) == [*range(5)]
        shop.release("long")
        assert worker.wait(WAIT_S) == 0
    assert shop.queue.job(running).state == "completed"
    assert not shop.queue.store.sessions()


def test_restarts_in_a_backlog_run_each_task_once(shop):
    count = len(shop("[note.delay(n) for n in range(1500)]"))
    for _ in range(3):
        with own_worker(shop, "-c", "4", "--max-tasks-per-child", "20"):
            wanted = min(len(shop.ledger) + 100, count)
            eventually(lambda wanted=wanted: len(shop.ledger) >= wanted, WAIT_S, "tasks run")
    with own_worker(shop):
        shop("outcome(now.delay())")
    assert sorted(int(line) for line in shop.ledger if line.isdigit()) == [*range(count)]
    assert not shop.queue.jobs(state="failed")


def test_a_cold_shutdown_gives_back_acks_late_tasks_and_fails_the_others(shop):
    with own_worker(shop) as worker:
        once, again = shop("[early.delay('early'), late.delay('late')]")
        shop.wait_line("early")
        shop.wait_line("late")
        # Celery stops only the tasks that its main process has seen start, and waits for the others.
        active = f"app.control.inspect(['w1@shop'], timeout={WAIT_S}).active()"
        eventually(lambda: len(shop(active)["w1@shop"]) == 2, WAIT_S, "both are active")
        worker.send_signal(signal.SIGQUIT)
        worker.wait(WAIT_S)
    shop.release("late")
    with own_worker(shop):
        assert [shop.outcome(once), shop.outcome(again)] == ["WorkerLostError", "late"]
    assert shop.ledger.count("early") == 1


COLD_SHUTDOWN_COMMAND = """
import signal
from celery.worker.control import control_command

@control_command()
def cold_shutdown(state):
    signal.raise_signal(signal.SIGQUIT)
"""


def test_a_cold_shutdown_during_a_command_is_no_error(shop):
    (shop.folder / "commands.py").write_text(COLD_SHUTDOWN_COMMAND)
    with own_worker(shop, "--include", "commands") as worker:
        shop("app.control.broadcast('cold_shutdown')")
        worker.wait(WAIT_S)
    assert "Cold shutdown" in worker.log
    assert "Traceback" not in worker.log


def test_the_worker_replaces_a_node_that_has_died(shop):
    with own_worker(shop, "-c", "1") as worker:
        task_id = shop("late.delay('late')")
        shop.wait_line("late")
        os.kill(sidecar_pid(shop), signal.SIGKILL)
        worker.wait_text("node has ended, and starts again")
        shop.wait_line("late", 2)  # in the only slot, so the first run was stopped
        shop.release("late")
        assert shop.outcome(task_id) == "late"


NOTE_COMMAND = """
from celery.worker.control import control_command

@control_command()
def write_note(state, text):
    note(text)
"""


@pytest.mark.parametrize("has_session", [True, False])
def test_each_command_runs_once_while_the_node_is_replaced(shop, has_session):
    shop.env["CALLBOARD_STORE"] = shop.enter_context(shared.redis_database())
    shop.append(NOTE_COMMAND)

    def send(text):
        shop(f"app.control.broadcast('write_note', {{'text': {text!r}}})")

    send("too early")
    with own_worker(shop, "-c", "1") as worker:
        for number, text in enumerate(("first", "second"), 2):
            os.kill(sidecar := sidecar_pid(shop), signal.SIGSTOP)
            if not has_session:
                (session,) = shop.queue.store.sessions()
                shop.queue.store.close_session(session.session)
            send(text)
            os.kill(sidecar, signal.SIGKILL)
            worker.wait_text("Joined callboard's cluster", number)
            shop.wait_line(text)
            eventually(lambda: len(shop.queue.store.sessions()) == 1, WAIT_S, "the old session has ended")
    assert [line for line in shop.ledger if line in ("too early", "first", "second")] == ["first", "second"]


def test_the_worker_warns_if_its_node_was_away_for_longer_than_commands_last(shop):
    shop.append("from callboard.celery_broker import consumer\nconsumer.CELERY_BROADCAST_TTL_MS = 1\n")
    with own_worker(shop, "-c", "1") as worker:
        os.kill(sidecar_pid(shop), signal.SIGKILL)
        worker.wait_text("remote control commands may have expired")


START_OF_1_3_0 = """
from callboard.celery_broker.sidecar import Sidecar

send = Sidecar.send
started = []

def send_as_before(self, *message):
    if message[0] == "start":
        message = message[:4] if started else message
        started.append(self)
    send(self, *message)

Sidecar.send = send_as_before
"""


def test_a_node_that_is_newer_than_its_worker_asks_for_a_restart(shop):
    shop.append(START_OF_1_3_0)
    with own_worker(shop, "-c", "1") as worker:
        os.kill(sidecar_pid(shop), signal.SIGKILL)
        worker.wait_text("the worker runs another version of callboard: restart it")


def test_a_worker_that_lost_its_session_stops_the_task_that_runs_elsewhere(shop):
    shop.env["CALLBOARD_STORE"] = shop.enter_context(shared.redis_database())
    shop.env["CALLBOARD_SESSION_TTL"] = "5"
    with own_worker(shop, "-c", "1"):
        shop("late.delay('late')")
        shop.wait_line("late")
        os.kill(sidecar := sidecar_pid(shop), signal.SIGSTOP)
        with own_worker(shop, "-c", "1", name="w2@shop"):
            shop.wait_line("late", 2)
            os.kill(sidecar, signal.SIGCONT)
            assert shop("outcome(request.delay('hostname'))") == "w1@shop"
            shop.release("late")


@pytest.mark.parametrize("store", ["postgresql", "redis"])
def test_the_worker_outlives_a_restart_of_the_store(shop, store):
    server = shop.enter_context(getattr(servers, store)())
    shop.env["CALLBOARD_STORE"] = server.url
    with own_worker(shop, "-E") as worker:
        ending, running, waiting = shop("[early.delay('ends'), late.delay('runs'), note.delay('waits')]")
        shop.wait_line("ends")
        shop.wait_line("runs")
        server.stop()
        shop.release("ends")
        worker.wait_text("callboard: heartbeat.")
        server.start()
        assert [shop.outcome(ending), shop.outcome(waiting)] == ["ends", "waits"]
        shop.release("runs")
        shop.wait_state(running, "completed")
        assert shop(f"app.control.ping(timeout={WAIT_S})") == [{"w1@shop": {"ok": "pong"}}]
    assert {shop.ledger.count(line) for line in ("ends", "runs", "waits")} == {1}


def test_the_consumer_starts_again_after_a_connection_error(shop):
    shop.append("""
from celery.worker.control import control_command
from callboard import StoreUnavailable

@control_command()
def disconnect(state):
    def fail():
        raise StoreUnavailable("planted")
    state.consumer.timer.call_after(0, fail)
""")
    with own_worker(shop) as worker:
        running = shop("early.delay('across')")
        shop.wait_line("across")
        shop("app.control.broadcast('disconnect')")
        worker.wait_text("Connected to callboard://", 2)
        assert shop("outcome(add.delay(1, 2))") == 3
        shop.release("across")
        shop.wait_state(running, "completed")


@pytest.mark.parametrize(
    ("variable", "value", "remedy"),
    [
        ("CALLBOARD_STORE", "memory://", "set CALLBOARD_STORE=sqlite"),
        ("CELERY_RESULT_BACKEND", "rpc://", "set CELERY_RESULT_BACKEND=callboard://"),
        ("CALLBOARD_SESSION_TTL", "0.1", "0.5 to 3600"),
    ],
)
def test_a_worker_that_cannot_run_says_why(shop, variable, value, remedy):
    shop.env[variable] = value
    done = shop.python(*CELERY, "worker", "-P", "solo")
    assert done.returncode == 1
    assert remedy in done.stderr
