"""The manual's switch with real brokers and Celery's own worker: there and back, and what can be left behind."""

from __future__ import annotations

import json
import re
import secrets
import signal
import subprocess
import sys
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta

import pytest
import servers
from brokerkit import WAIT_S, Project
from djangokit import running
from kit import ROOT, eventually

pytestmark = [pytest.mark.slow, pytest.mark.linux, pytest.mark.timeout(400)]

GUIDE = "".join((ROOT / "docs" / folder / "celery.md").read_text() for folder in ("integrations", "reference"))
NEXT_WEEK = datetime.now(UTC).replace(microsecond=0) + timedelta(days=7)
TASKS = """
import os, time
from datetime import datetime

@app.task(bind=True, name="tally")
def tally(self, what, until=None):
    assert not self.request.eta or datetime.fromisoformat(self.request.eta).timestamp() <= time.time() + 0.01
    with open("ledger", "a") as file:
        file.write(f"tally {what}\\n")
    while until and not os.path.exists(until):
        time.sleep(0.05)
    return what
"""


@pytest.fixture(scope="module")
def rabbitmq():
    with servers.rabbitmq() as server:
        yield server


@pytest.fixture(params=["from_redis", "from_rabbitmq"])
def sides(request, tmp_path):
    """One project twice: with its old broker, and with callboard."""
    with Project(tmp_path) as old, Project(tmp_path) as new:
        conf = {
            "task_default_queue": tmp_path.name,
            "worker_concurrency": 1,
            "accept_content": ["json", "pickle"],
            "task_queues": None,
        }
        if request.param == "from_redis":
            url = backend = old.enter_context(servers.redis()).url
            conf["broker_transport_options"] = {"global_keyprefix": "shop:", "sep": ":", "priority_steps": [0, 1, 2]}
        else:
            url, backend = request.getfixturevalue("rabbitmq").url, "callboard://"
        for side in (old, new):
            side.configure(**conf)
            side.env |= {"CELERY_RESULT_BACKEND": backend, "OLD_BROKER_URL": url}
        old.env["CELERY_BROKER_URL"] = url
        new.append(TASKS)
        new.queue.stats()  # creates the store
        yield old, new


def words_of(command: str) -> list[str]:
    """Return Python's arguments for a command of the guide."""
    (line,) = re.findall(rf"^callboard celery {command} .*", GUIDE, re.MULTILINE)
    words = ["-m", *line.replace("proj.celery", "broker_app").split()]
    return [*words, "--timeout", "1"] if command == "import" else words


def move(project, command: str, *more: str) -> dict:
    done = project.python(*words_of(command), "--json", *more)
    assert done.stdout, done.stderr
    report = json.loads(done.stdout)
    assert done.returncode == bool(report["left"]), done
    return report | {"count": sum(report["moved"].values())}


def tallied(project) -> list[str]:
    return [line.removeprefix("tally ") for line in project.ledger if line.startswith("tally ")]


@contextmanager
def celery_worker(old):
    with running(
        sys.executable,
        "-m",
        "celery",
        "-A",
        "broker_app",
        "worker",
        "-n",
        "old@test",
        "--without-mingle",
        "--without-gossip",
        folder=old.folder,
        env=old.env,
        log="worker.log",
    ) as process:
        eventually(lambda: old("app.control.ping(limit=1)"), WAIT_S, "the worker answers")
        yield process


def scheduled(old) -> dict[str, str]:
    """Return the ETAs that Celery's worker holds, by task id."""
    return {
        one["request"]["id"]: one["eta"]
        for one in old(f"app.control.inspect(['old@test'], timeout={WAIT_S}).scheduled()")["old@test"]
    }


def test_a_live_system_is_switched_and_switched_back(sides):
    old, new = sides
    with new.worker():
        with celery_worker(old) as worker:
            late, revoked = (old(f"tally.apply_async(['late'], eta='{NEXT_WEEK.isoformat()}')") for _ in range(2))
            eventually(lambda: revoked in scheduled(old), WAIT_S, "the worker holds it")  # else it drops it on receipt
            old(f"app.control.revoke({revoked!r}, reply=True, limit=1, timeout={WAIT_S})")
            whole = old(
                "chord([tally.s('head 1', until='go'), *(tally.s(f'head {n}') for n in (2, 3))], tally.si('body'))()"
            )
            old.wait_line("tally head 1")
            sent = old(
                "[tally.apply_async([f'old {n}'], priority=n % 3) for n in range(20)] + ["
                "tally.apply_async(['soon'], countdown=15), (tally.si('a') | tally.si('b'))(), "
                "tally.apply_async(['packed'], serializer='pickle', compression='gzip')]"
            )
            sent.append(new("tally.delay('new')"))
            first = move(new, "import", "--timeout", "8")
            worker.terminate()
            old.release("go")
            worker.wait(WAIT_S)
        assert (first["workers"], first["left"]) == (["old@test"], {})
        assert first["count"] >= 15, "all that the worker has not prefetched"
        second = move(new, "import")
        assert (second["workers"], second["left"]) == ([], {})
        results = [*(f"old {n}" for n in range(20)), "soon", "b", "packed", "new", "body"]
        assert [new.outcome(one) for one in (*sent, whole)] == results
        new.wait_state(revoked, "cancelled")
        assert abs(new.wait_state(late, "delayed").due_at - NEXT_WEEK) < timedelta(seconds=1)
        assert "Stop them first" in new.python(*words_of("export")).stderr

    back = new("[tally.apply_async([f'back {n}'], compression='gzip' if n else None) for n in range(5)]")
    assert move(new, "export")["count"] == 6
    assert move(new, "export")["count"] == 0
    with celery_worker(old):
        assert [old.outcome(one) for one in back] == tallied(old)[-5:] == [f"back {n}" for n in range(5)]
        assert scheduled(old) == {late: NEXT_WEEK.isoformat()}
    assert sorted(tallied(old)[:-5]) == sorted([*results, "a", "head 1", "head 2", "head 3"])


def test_two_equal_calls_survive_going_back_and_forth(sides):
    old, new = sides
    old(f"[tally.apply_async(['twice'], task_id='same', eta='{NEXT_WEEK.isoformat()}') for _ in range(2)]")
    queue = old("app.conf.task_default_queue")
    old(
        f"[(held := app.amqp.queues[{queue!r}](app.connection().channel())), "  # as a stopping worker returns them
        "[one.requeue() for one in (held.get(), held.get())]]"
    )
    with new.worker("--queue", "other:1"):
        for _ in range(2):
            move(new, "import")
            assert len(new.queue.jobs(state="delayed")) == 2
            assert move(new, "export", "--queue", queue)["count"] == 2


def test_an_import_that_dies_before_its_acknowledgement_doubles_nothing(sides):
    old, new = sides
    old("[tally.apply_async([n], countdown=3600) for n in range(3)]")
    new.append("if 'DIE' in os.environ:\n    import kombu\n    kombu.Message.ack = lambda _: os.kill(os.getpid(), 9)")
    with new.worker():
        died = subprocess.run(
            [sys.executable, *words_of("import")], cwd=new.folder, env=new.env | {"DIE": "1"}, check=False
        )
        assert (died.returncode, len(new.queue.jobs())) == (-signal.SIGKILL, 1)
        if left := move(new, "import")["left"]:
            assert "--unacked" in str(left)
        assert move(new, "import", "--unacked")["count"] == new.env["OLD_BROKER_URL"].startswith("redis") == bool(left)
        assert sorted(job.arguments["args"] for job in new.queue.jobs()) == [[0], [1], [2]]


@pytest.mark.parametrize("sides", ["from_redis"], indirect=True)
def test_an_encrypted_export_needs_the_key_and_stops_between_two_tasks(sides):
    old, new = sides
    new.env["CALLBOARD_PAYLOAD_KEY"] = secrets.token_hex(32)
    new("[tally.apply_async([n], priority=2) for n in range(3)]")
    assert "CALLBOARD_PAYLOAD_KEY" in str(move(old, "export")["left"])
    old("app.finalize()")  # its shell imports the app before the next line
    new.append(
        "import kombu\npublish = kombu.Producer.publish\n"
        "kombu.Producer.publish = lambda *a, **k: (publish(*a, **k), os.kill(os.getpid(), 15))"
    )
    done = new.python(*words_of("export"))
    assert (done.returncode, done.stdout.splitlines()[0]) == (1, "Moved 1 task.")
    assert len(new.queue.jobs(state="ready")) == 2
    assert old("app.connection().channel().client.llen(app.conf.task_default_queue + ':2')") == 1


@pytest.mark.parametrize("sides", ["from_redis"], indirect=True)
def test_what_is_not_imported_is_named_and_stays(sides):
    old, new = sides
    old(
        "[tally.apply_async([1], queue='forgotten'), tally.delay('x' * (65 << 20)), tally.delay('fine'), "
        "app.connection().Producer().publish('no task', routing_key=app.conf.task_default_queue)]"
    )
    assert "start `callboard node" in new.python(*words_of("import")).stderr
    with new.worker():
        first, second = move(new, "import"), move(new, "import")
        assert (first["count"], second["count"], first["left"]) == (1, 0, second["left"])
        for words in ("which no node serves", "not readable as a task", "too large for a job"):
            assert words in str(first["left"])
            assert words in GUIDE
        assert move(new, "import", "--queue", "forgotten")["moved"] == {"forgotten": 1}
        with celery_worker(old):
            assert "old@test still holds" in new.python(*words_of("import"), "--unacked", "--timeout", "8").stderr


@pytest.mark.parametrize("sides", ["from_rabbitmq"], indirect=True)
def test_tasks_that_rabbitmq_delays_are_named(sides):
    old, new = sides
    new.append("app.conf.update(task_default_queue_type='quorum', task_default_exchange_type='topic')")
    with celery_worker(old):  # it declares the delay queues
        old("tally.apply_async([1], countdown=3600)")
    try:
        with new.worker():
            assert "celery_delayed_" in str(move(new, "import")["left"])
    finally:
        old("[app.connection().channel().queue_delete(f'celery_delayed_{n}') for n in range(28)]")


@pytest.mark.parametrize("sides", ["from_redis"], indirect=True)
def test_the_export_leaves_started_and_revoked_tasks_and_native_jobs(sides):
    old, new = sides
    with new.worker() as node:
        started = new("tally.delay('started', until='never')")
        new.wait_line("tally started")
        node.close()
    eventually(lambda: not new.client.living(), WAIT_S, "the node counts as dead")
    new("[tally.delay('revoked').revoke(), tally.delay('waiting')]")
    native = new("__import__('callboard').job(name='native')(lambda: None).push()")
    report = move(new, "export")
    assert (report["count"], list(report["left"].values())) == (1, [2])
    assert [new.queue.job(one).state for one in (started, native)] == ["running", "ready"]
    assert old("app.control.purge()") == 1


def test_mistakes_are_explained_without_the_password(tmp_path):
    with Project(tmp_path) as project, servers.redis() as server:
        project.queue.stats()
        for more, code, words in (
            (("--broker", "callboard://"), 2, "a Redis or a RabbitMQ"),
            (("--broker", server.url, "--celery", "nowhere"), 2, "can't be loaded"),
            (("--broker", server.url, "--queue", "typo"), 2, "no queue 'typo'"),
            (("--broker", server.url.replace("@", "wrong@")), 3, "has failed"),
        ):
            done = project.python(*words_of("export"), *more)
            assert (done.returncode, words in done.stderr, server.password in done.stderr) == (code, True, False), done
