"""`callboard replay`: a job of the store once more, with nothing written back."""

from __future__ import annotations

import subprocess
import sys
from contextlib import ExitStack

import pytest
from clikit import Place
from kit import eventually
from servers import shared

import callboard
from callboard.config.stores import migrate_store
from callboard.connections.state import process

APP = r"""
import os
import callboard

queue = callboard.connect(os.environ["CALLBOARD_STORE"])
callboard.Scheduler(queue).sync("replayed")

@callboard.around_job
def around(job):
    print("around", job.name)
    yield

def settle(order):
    print("settled", order)
    return f"receipt {order}"

@callboard.job(max_attempts=2, retry_after=0)
def replayed_bill(order: int, to: str = ""):
    job = callboard.current_job()
    job.progress(0.5, "half")
    receipt = job.step("settle", settle, order)
    job.step("late", settle, order + 1) if os.path.exists("mended") else None
    ids = [replayed_mail.push(to), queue.push(replayed_mail.bind("explicit"), id=f"{job.job_id}:mail"),
           *queue.push_many([replayed_mail.bind("many")] * 2)]
    if not os.path.exists("mended"):
        raise LookupError(f"no order {order}")
    return [receipt, job.attempt, dict(job.headers), list(job.tags), job.job_id, len(set(ids))]

@callboard.job
def replayed_mail(to: str):
    pass

@callboard.job
def replayed_wait():
    return callboard.driver().result(replayed_mail.push("x"), timeout=5)

@callboard.job
def replayed_order():
    callboard.Client(os.environ["CALLBOARD_STORE"]).pause("default")

@callboard.job(limit="shop")
def replayed_throttled():
    raise callboard.Throttled(after=30)

@callboard.job(result_ttl=0)
async def replayed_async(n: int):
    doubled = n * 2
    return doubled

@callboard.job
def replayed_flow():
    if callboard.current_job().job_id != "flow~more":
        return replayed_mail.job_name, queue.push(callboard.chain(replayed_wait.bind(), replayed_mail.bind("last")))
    return callboard.current_job().workflow.add("extra", replayed_mail.bind("added"))

class ReplayedClass(callboard.Job):
    n: int

    def handle(self):
        tripled = self.n * 3
        return tripled
"""
FLOW = """
import callboard, bills
flow = callboard.Workflow()
flow.add("first", bills.replayed_async.bind(4), result_ttl=60)
flow.add("second", bills.replayed_async.bind(callboard.result("first")), result_ttl=60)
flow.add("more", bills.replayed_flow.bind(), after="*")
bills.queue.push(flow, id="flow")
"""
KEY = "a payload key of 32 characters!!"


@pytest.fixture
def place(tmp_path):
    made = Place(tmp_path)
    made.env["CALLBOARD_STORE"] = f"sqlite:///{tmp_path}/callboard.db"
    (tmp_path / "bills.py").write_text(APP)
    return made


@pytest.fixture(params=["sqlite", "sealed", "postgresql", "mariadb", "redis"])
def each_store(request, place):
    with ExitStack() as stack:
        if request.param == "sealed":
            place.env["CALLBOARD_PAYLOAD_KEY"] = KEY
        elif request.param == "redis":
            place.env["CALLBOARD_STORE"] = stack.enter_context(shared.redis_database())
        elif request.param != "sqlite":
            place.env["CALLBOARD_STORE"] = stack.enter_context(shared.database(request.param, migrate_store))
        yield place


def state_of(place):
    """All that the store has; `why` tells how long ago that was."""
    jobs = [place.run("job", job["id"], "--json").json for job in place.run("jobs", "--json").json]
    return [job | {"why": ""} for job in jobs], place.run("schedule", "list", "--json").out


@pytest.mark.slow
def test_a_failed_job_runs_again_and_the_store_stays_as_it_is(each_store):
    place = each_store
    with place.node(app="bills"):
        bill = place.ok(
            "push",
            "replayed_bill",
            "--arg-json",
            "order=7",
            "--arg",
            "to=a@b",
            "--header",
            "request=8b1f",
            "--tag",
            "shop",
            "--app",
            "bills",
        ).strip()
        eventually(lambda: place.run("job", bill, "--json").json["state"] == "failed", 20, "its last attempt")
    before = state_of(place)
    failed = place.run("replay", bill, "--app", "bills")
    assert failed.code == 1
    assert failed.err.endswith("LookupError: no order 7\n")
    (place.folder / "mended").touch()
    done = place.run("replay", bill, "--app", "bills")
    assert done.code == 0, done
    assert done.out.splitlines() == [
        "around replayed_bill",
        "settled 8",
        repr(["receipt 7", 2, {"request": "8b1f"}, ["shop"], bill, 4]),
    ]
    assert "progress: 50% half" in done.err
    assert "step 'settle' was done by an earlier attempt" in done.err
    assert "step 'late' was done here, and is not remembered" in done.err
    assert "not pushed: replayed_mail to default" in done.err
    assert f"({bill}:mail): the store has a job of this id already" in done.err
    output = place.run("replay", bill, "--app", "bills", "--json").json
    assert output["completed"] is True
    assert output["result"][0] == "receipt 7"
    assert [job["arguments"]["to"] for job in output["pushed"]] == ["a@b", "many", "many"]
    assert output["steps"] == ["late"]
    assert state_of(place) == before


@pytest.mark.parametrize(
    ("job", "args", "at", "shown"),
    [
        ("replayed_async", ["--arg-json", "n=21"], "doubled = n * 2", "42"),
        ("ReplayedClass", ["--arg-json", "n=14"], "tripled = self.n * 3", "42"),
    ],
)
def test_under_a_debugger_it_stops_at_its_first_line(place, job, args, at, shown):
    pushed = place.ok("push", job, *args, "--app", "bills").strip()
    done = place.run("replay", pushed, "--app", "bills", "--trace", stdin="p 'here', 6 * 7\nn\nc\n")
    assert done.code == 0, done
    assert f"-> {at}" in done.out
    assert "('here', 42)" in done.out
    assert done.out.endswith(f"{shown}\n")
    assert "still waits for a node" in done.err
    assert place.run("run", job, *args, "--app", "bills", "--trace", stdin="q\n").err.endswith(
        "the debugger was quit, which ended the job\n"
    )


def test_debugger_opens_at_the_exception(place):
    pushed = place.ok("push", "replayed_bill", "--arg-json", "order=1", "--app", "bills").strip()
    assert "'no order'" in place.run("replay", pushed, "--app", "bills", "--pdb", stdin="p 'no' + ' order'\nq\n").out


@pytest.mark.slow
def test_replay_reports_what_it_cannot_do(place):
    waits = place.ok("push", "replayed_wait", "--app", "bills").strip()
    assert "was pushed by a replay, which pushes nothing" in place.run("replay", waits, "--app", "bills").err
    order = place.ok("push", "replayed_order", "--app", "bills").strip()
    assert (
        "which changes nothing in the store: `set_paused` is refused"
        in place.run("replay", order, "--app", "bills").err
    )
    assert not place.status()["queues"][0]["paused"]
    asked = place.ok("push", "replayed_throttled", "--app", "bills").strip()
    output = place.run("replay", asked, "--app", "bills")
    assert "not delayed: other jobs with this job's keys" in output.err
    assert "Throttled" in output.err
    assert "no job has the id 'nope'" in place.run("replay", "nope", "--app", "bills").err
    output = place.run("replay", waits, "--app", "shop")
    assert (output.code, "no job is named 'replayed_wait'" in output.err) == (2, True)
    assert "--app MODULE" in place.run("replay", waits).err


@pytest.mark.slow
def test_the_steps_of_a_workflow_have_what_those_before_them_returned(each_store):
    place = each_store
    url = place.env["CALLBOARD_STORE"]
    subprocess.run([sys.executable, "-c", FLOW], cwd=place.folder, env=place.env, check=True, timeout=60)
    with place.node(app="bills"):
        client = callboard.Client(url)
        eventually(lambda: client.store.job("flow").finished_ms, 30, "the workflow's end")
        client.queue.close()
    before = state_of(place)
    assert place.run("replay", "flow~second", "--app", "bills").out.splitlines()[-1] == "16"
    output = place.run("replay", "flow~more", "--app", "bills")
    assert "not added: step 'extra', which an earlier attempt added to the workflow" in output.err
    assert "is a workflow, which runs nothing itself" in place.run("replay", "flow", "--app", "bills").err
    alone = place.ok("push", "replayed_flow", "--app", "bills").strip()
    assert len(place.run("replay", alone, "--app", "bills", "--json").json["pushed"]) == 3
    place.ok("cancel", alone)
    assert [job for job in state_of(place)[0] if job["id"] != alone] == before[0]


def test_encrypted_job_needs_its_key_and_a_plain_job_is_refused_with_one(place):
    plain = place.ok("push", "replayed_async", "--arg-json", "n=1", "--app", "bills").strip()
    place.env["CALLBOARD_PAYLOAD_KEY"] = KEY
    sealed = place.ok("push", "replayed_async", "--arg-json", "n=1", "--app", "bills").strip()
    del place.env["CALLBOARD_PAYLOAD_KEY"]
    output = place.run("replay", sealed, "--app", "bills")
    assert (output.code, "CALLBOARD_PAYLOAD_KEY" in output.err) == (1, True)
    output = place.run("replay", plain, "--app", "bills", CALLBOARD_PAYLOAD_KEY=KEY)
    assert (output.code, "are not encrypted, but this process has a payload key" in output.err) == (1, True)
    assert place.run("replay", plain, "--app", "bills", CALLBOARD_PAYLOAD_KEY=f"{KEY},plain").code == 0


def test_a_program_s_own_queues_are_as_before_when_it_is_over(tmp_path):
    url = f"sqlite:///{tmp_path}/own.db"
    queue = callboard.connect(url)
    with process.stores.wrapped_by(lambda store: store):
        assert callboard.connect(url) is not queue
    assert callboard.connect(url) is queue
    queue.close()
