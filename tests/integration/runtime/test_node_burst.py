"""`callboard node --burst` runs what is due, says what is left, and exits."""

import os
import signal
from contextlib import ExitStack, closing

import pytest
from clikit import NodeProcess, Place
from kit import eventually, family
from servers import shared

import callboard
from callboard.config.stores import migrate_store
from callboard.core.celery_broker import results
from callboard.core.kv.kinds import CELERY_RESULT
from callboard.core.kv.values import ByIds
from callboard.core.scheduling.cron_reads import read_schedules
from callboard.core.scheduling.stored_cron import put_schedule, remove_schedule

WAIT_S = 90
APP = """
import os, pathlib, time
import callboard
from callboard import chain, current_job, job


@job(name="note")
def note(text: str):
    with open("notes", "a") as file:
        file.write(text + "\\n")


@job(name="nightly", cron=callboard.Cron("@every 12h", missed="once"))
def nightly():
    queue = callboard.driver()
    queue.push(chain(note.bind("first"), note.bind("second"), saga.bind()))
    for number in range(2):
        queue.push(note.bind(f"serial{number}"), serial="key")
        limited.push()
    for later in (retried, sleeps, waits):
        later.push()


@job(strict=True)
def saga():
    current_job().compensate("undo", note.bind("undone"))
    current_job().run("child", note.bind("child"))
    raise callboard.PermanentError("no visa")


@job(limit=callboard.Limit("api", rate=1, per=3600))
def limited():
    note("limited")


@job(name="paced", limit=callboard.Limit("mail", rate=1, per=3))
def paced():
    note("paced")


@job(retry_after=3600)
def retried():
    raise ValueError


@job
def sleeps():
    current_job().sleep("a day", 86_400)


@job(name="waits")
def waits():
    note(current_job().receive("go"))


@job(name="held")
def held():
    note("begun")
    while not os.path.exists("release"):
        time.sleep(0.01)
    note.push("after")


if ticks := os.getenv("TICKS"):
    @job(cron=ticks)
    def plain():
        note("plain")

    @job(cron=callboard.Cron(ticks, window=30))
    def punctual():
        note("punctual")
if os.getenv("NEWER"):
    @job(name="unknown")
    def unknown():
        note("known")
if os.getenv("BROKEN"):
    callboard.on_child_start(lambda: 1 / 0)
"""


class Platform(Place):
    def start(self, *flags, program=(), **env):
        flags = ("--app=shop", "--burst", "--executor=thread", "--lease-ttl=3", "--session-ttl=3", *flags)
        return closing(NodeProcess(self.folder, flags, self.env | env, program))

    def burst(self, *flags, **env):
        """Run a burst, and return what it has left."""
        with self.start(*flags, **env) as node:
            assert node.wait(WAIT_S) == 0, node.other
        assert not [event for event in node.events if event["event"] == "node.burst_warning"]
        return node.wait_event("node.burst_done")["left"]

    def notes(self):
        return sorted((self.folder / "notes").read_text().split())


@pytest.fixture
def place(tmp_path):
    made = Platform(tmp_path)
    (tmp_path / "shop.py").write_text(APP)
    (tmp_path / "notes").touch()
    return made


@pytest.fixture
def client(store, place):
    with ExitStack() as stack:
        url = f"sqlite:///{place.folder}/callboard.db"
        if store != "sqlite":
            database = shared.redis_database() if store == "redis" else shared.database(store, migrate_store)
            url = stack.enter_context(database)
        place.env["CALLBOARD_STORE"] = url
        yield stack.enter_context(callboard.Client(url))


def test_it_runs_a_job_and_what_that_pushes(place):
    place.push("held")
    (place.folder / "release").touch()
    assert "queue" not in place.burst()
    assert place.notes() == ["after", "begun"]


@pytest.mark.slow
def test_it_stays_for_a_rate_that_soon_has_room(place):
    for _ in range(3):
        place.ok("push", "paced", "--app=shop")
    assert "queue" not in place.burst()
    assert place.notes() == ["paced"] * 3


@pytest.mark.slow
def test_it_runs_a_missed_tick_once_unless_the_entry_has_its_own_window(place):
    store = place.client.store
    two_hours_ago = (store.store_now_ms() // 3_600_000 - 2) % 24
    ticks = f"0,1 {two_hours_ago} * * *"
    place.burst(TICKS=ticks)
    for row in read_schedules(store):
        if row.cron == ticks:
            remove_schedule(store, row.name)
            put_schedule(store, row._replace(last_tick_ms=row.last_tick_ms - 86_400_000))
    place.burst(TICKS=ticks)
    assert place.notes() == ["plain"]


@pytest.mark.slow
@pytest.mark.parametrize("store", ["sqlite", "postgresql", "mariadb", "mysql", "redis"])
def test_it_runs_all_that_is_due_and_names_the_rest(place, client):
    assert place.burst().startswith("the next cron entry")
    row = next(row for row in read_schedules(client.store) if row.job.name == "nightly")
    remove_schedule(client.store, row.name)
    put_schedule(client.store, row._replace(last_tick_ms=row.last_tick_ms - 2 * 86_400_000))
    for queue in ("paused", "other"):
        place.push("note", f"--arg=text={queue}", f"--queue={queue}")
    client.pause("paused")
    place.ok("push", "unknown", "--app=shop", NEWER="1")
    waiting = place.push("waits")

    left = place.burst("--queue=default,paused:2")
    assert place.notes() == ["child", "first", "limited", "second", "serial0", "serial1", "undone"]
    assert "queue default: 4 delayed or asleep, 1 waiting for a limit or key, 1 waiting for a node with" in left
    assert "queue paused (paused): 1 ready" in left
    assert "queue other (no slots on this node): 1 ready" in left
    assert "the next delayed job is due in" in left

    (place.folder / "notes").write_text("")
    client.queue.send(waiting, "go", "woken")
    place.push("note", "--arg=text=delayed", "--in=0.05")
    place.burst(NEWER="1")
    assert place.notes() == ["delayed", "known", "woken"]
    assert not client.store.sessions()


@pytest.mark.slow
@pytest.mark.parametrize("store", ["redis"])
@pytest.mark.usefixtures("client")
def test_it_takes_over_the_job_and_the_lease_of_a_node_that_is_gone(place):
    place.push("held")
    with place.start() as gone:
        eventually(place.notes, WAIT_S, "the job runs")
        for pid in family(gone.process.pid):  # a dead process on this host would be noticed at once
            os.kill(pid, signal.SIGSTOP)
        (place.folder / "release").touch()
        try:
            place.burst()
        finally:
            for pid in reversed(family(gone.process.pid)):
                os.kill(pid, signal.SIGKILL)
    assert place.notes() == ["after", "begun", "begun"]


@pytest.mark.slow
def test_a_second_burst_ends_before_its_leader_which_sigterm_stops_gracefully(place):
    job_id = place.push("held")
    with place.start("--queue=default:1") as first:
        eventually(place.notes, WAIT_S, "the job runs")
        place.push("note", "--arg=text=second", "--queue=other")
        assert "queue default: 1 running" in place.burst("--queue=default,other:1")
        first.signal(signal.SIGTERM)
        first.wait_event("supervisor.stopping", reason="SIGTERM")
        (place.folder / "release").touch()
        assert first.wait() == 0
    assert place.client.queue.job(job_id).state == "completed"
    assert place.notes() == ["begun", "second"]


@pytest.mark.slow
def test_it_fails_if_no_worker_process_starts_for_a_due_job(place):
    place.push("note", "--arg=text=never")
    impatient = "import runpy, callboard.core.monitoring.burst as b; b._FAULT_MIN_S = 0; "
    impatient += "runpy.run_module('callboard', run_name='__main__')"
    with place.start(program=("-c", impatient), BROKEN="1") as node:
        assert node.wait(WAIT_S) == 1
    assert "worker processes fail to start" in "".join(node.other)


@pytest.mark.slow
def test_it_deletes_what_has_expired_though_it_lives_for_seconds(place):
    place.push("note", "--arg=text=any")
    store = place.client.store
    for key, ttl_s in (("expired", 0.001), ("kept", 3600)):
        results.write_result(store, key, b"x", ttl_s)
    place.burst()
    assert [one.id for one in store.read_entries([ByIds(CELERY_RESULT, ["expired", "kept"])]).entries[0]] == ["kept"]


@pytest.mark.parametrize("flag", ["--reload", "--beat"])
def test_a_flag_for_a_node_that_stays_is_refused(place, flag):
    done = place.run("node", "--app=shop", "--burst", flag)
    assert (done.code, f"{flag} needs a node that keeps running" in done.err) == (2, True)
