"""`job.publish`: what a run writes, drops and refuses."""

from __future__ import annotations

import asyncio

import pytest
from durablekit import as_job, open_lab

import callboard
from callboard import current_job, testing
from callboard.backends.durable import value_buffer
from callboard.core.execution.result import decode_result


@pytest.fixture
def lab():
    with open_lab() as opened:
        yield opened


@pytest.fixture
def written(monkeypatch):
    def put_value(job_id, name, data, now_ms, put=value_buffer.put_value):
        found.append(decode_result(data))
        return put(job_id, name, data, now_ms)

    found = []
    monkeypatch.setattr(value_buffer, "put_value", put_value)
    return found


def count():
    job, numbers = current_job(), []
    job.publish("constant", "same")
    for number in range(3):
        job.publish("numbers", numbers)
        numbers.append(number)
        job.step(f"step {number}", int)
        job.workflow.add(f"more-{number}", NOTHING.bind())
        job.sleep(f"sleep {number}", 60)


async def acount():
    job = current_job()
    job.publish("constant", "same")
    for number in range(3):
        job.publish("numbers", list(range(number)))
        await asyncio.gather(job.astep(f"step {number}", asyncio.sleep, 0), job.asleep(f"sleep {number}", 60))


NOTHING = as_job(lambda: None)


@pytest.mark.parametrize("check_replay", [False, True])
@pytest.mark.parametrize("function", [count, acount])
def test_replays_write_neither_old_nor_unchanged_values(lab, written, function, check_replay):
    flow_id = lab.queue.push(callboard.chain(as_job(function).bind()))
    testing.drain(lab.queue, delayed=True, check_replay=check_replay).assert_no_failures()
    assert written == ["same", [], [0], [0, 1]]
    with pytest.raises(callboard.NotFound, match="is a workflow"):
        lab.queue.query(flow_id, "numbers")


def test_a_value_is_stored_before_the_next_step_and_at_an_error(lab):
    def work():
        job = current_job()
        job.publish("status", "begun")
        job.step("read", lambda: lab.do(lab.queue.query(job.job_id, "status")))
        job.publish("status", "declined")
        raise callboard.PermanentError("declined")

    assert (lab.start(work), lab.did, lab.queue.query(lab.id, "status")) == (["failed"], ["begun"], "declined")
    with pytest.raises(callboard.JobFailed, match="declined"):
        lab.queue.query(lab.id, "total")


@pytest.mark.parametrize("waits", [0, 1])
def test_an_error_stores_the_values_of_a_run_that_began_nothing(lab, waits):
    def work():
        for _ in range(waits):
            current_job().sleep("nap", 60)
        current_job().publish("status", "rejected")
        raise callboard.PermanentError("rejected")

    assert (lab.start(work) + lab.work(60))[-1] == "failed"
    assert lab.queue.query(lab.id, "status") == "rejected"


@pytest.mark.parametrize("fails_at", [0, 1, 2])
def test_an_error_in_the_middle_of_a_replay_stores_no_old_value(lab, written, fails_at):
    def work():
        job = current_job()
        for number in range(3):
            job.publish("at", number)
            if lab.did and number == fails_at:
                raise callboard.PermanentError("a bad deploy")
            job.step(f"step {number}", int)
        job.publish("at", 3)
        job.sleep("nap", 60)

    lab.start(work)
    lab.do("deploy")
    assert (lab.work(60), written) == (["failed"], [0, 1, 2, 3])


def test_a_value_in_finally_is_not_stored_when_the_job_falls_asleep(lab, written):
    def work():
        try:
            current_job().sleep("nap", 60)
        finally:
            current_job().publish("status", "done")

    assert (lab.start(work), written) == (["asleep"], [])
    assert (lab.work(60), written) == (["completed"], ["done"])


def test_a_serial_job_stores_its_values_with_its_state(lab):
    def work():
        current_job().state["total"] = 3
        current_job().publish("reply", 3)

    lab.start(work, serial="account")
    assert (lab.queue.query(lab.id, "reply"), lab.queue.state("account")) == (3, {"total": 3})


@pytest.mark.parametrize(
    ("misuse", "message"),
    [
        (lambda job: job.step("pay", job.publish, "a", 1), "step 'pay' calls job.publish"),
        (lambda job: job.publish("a", "x" * 70_000), "value 'a' is 70,0.* the limit is 65,536"),
        (lambda job: job.publish("a", object()), "use plain data"),
        (lambda job: job.publish("", 1), "1 to 200 printable"),
        (lambda job: [job.publish(str(number // 2), 1) for number in range(2_001)], "'1000' is one too many"),
    ],
)
def test_misuse_is_refused(lab, written, misuse, message):
    lab.start(lambda: misuse(current_job()))
    with pytest.raises(callboard.JobFailed, match=message):
        lab.finish()
    assert len(written) == (1_000 if "too many" in message else 0)
