"""The option `serial` as programs write it, run in this process by `callboard.testing`."""

from __future__ import annotations

import pytest

import callboard
from callboard import Unique, Workflow, testing
from callboard.core.storage.key_lists import spec_of

ran: list[str] = []


@callboard.job(name="serialtest.op", serial="account:{account}", retry_after=30)
def op(what: str, account: int = 1) -> None:
    del account
    job = callboard.current_job()
    if what == "retries" and job.attempt == 1:
        raise ValueError(what)
    if what == "sleeps":
        job.sleep("nap", 60)
    if what == "waits":
        job.receive("go")
    ran.append(what)


@callboard.job(name="serialtest.count", serial="account:1", retry_after=30)
def count(how: str = "") -> int:
    job = callboard.current_job()
    total = job.state["total"] = job.state.get("total", 0) + 1
    if how == "retries" and job.attempt == 1:
        raise ValueError(how)
    if how == "sleeps":
        job.sleep("nap", 60)
    if how.endswith("key"):
        job.run("child", op.bind("child", 1 if how == "own key" else 2))
    if how == "in a step":
        job.step("change", lambda: job.state.update(total=99))
    job.state.update({"too large": {"x": bytes(600_000)}, "not plain": {"x": object()}}.get(how, {}))
    if how == "clears":
        job.state.clear()
    return total


class Device(callboard.Job):
    serial: str
    job_name = "serialtest.device"
    job_serial = "device:{serial}"

    def handle(self):
        ran.append(self.serial)


@pytest.fixture
def queue():
    ran.clear()
    with testing.as_default(testing.memory_queue()) as queue:
        yield queue


@pytest.mark.parametrize("what", ["retries", "sleeps", "waits"])
def test_a_job_holds_up_its_key_and_no_other(queue, what):
    first, *_ = queue.push_many([op.bind(what), op.bind("second"), op.bind("other", 2)])
    queue.push(op.bind("urgent"), priority=9, queue="elsewhere")
    testing.drain(queue)
    assert ran == ["other"]
    queue.send(first, "go")
    testing.drain(queue, delayed=True)
    assert ran == ["other", what, "second", "urgent"]


def test_keys_are_made_of_arguments_unless_the_push_gives_one(queue):
    queue.push_many([op.bind("a", 7), Device("x"), Device("\n" * 200)])
    queue.push(op.bind("b"), serial="as {1} stands")
    keys = [one.serial for one in testing.pushed(queue)]
    assert (keys[:2], len(keys[2]), keys[3]) == (["account:7", "device:x"], 100, "as {1} stands")


@pytest.mark.parametrize("key", ["", True, ["a"], "x" * 101, "a\nb"])
def test_a_bad_key_is_refused(queue, key):
    with pytest.raises(callboard.InvalidArgument, match="serial"):
        queue.push(op.bind("a"), serial=key)


def test_class_keeps_an_attribute_of_that_name_if_it_unsets_the_option(queue):
    class Printer(callboard.Job):
        job_name = "serialtest.printer"
        serial = "A-17"
        job_serial = None

        def handle(self):
            ran.append(self.serial)

    queue.push(Printer())
    assert testing.pushed(queue)[0].serial is None


def test_a_step_of_a_workflow_joins_when_it_may_begin(queue):
    first = queue.push(op.bind("waits"))
    flow = Workflow().add("one", [op.bind(one) for one in "abc"]).add("two", op.bind("d", 2), after="one")
    queue.push(flow, limit="api")
    queue.push(op.bind("free", 2))
    testing.drain(queue)
    queue.send(first, "go")
    testing.drain(queue)
    assert ran == ["free", "waits", *"abcd"]
    with pytest.raises(callboard.InvalidArgument, match="its steps"):
        queue.push(flow, serial="k")


def test_ticks_of_a_schedule_wait_for_their_turn():
    ran.clear()
    clock = testing.FakeClock()
    queue = testing.memory_queue(clock=clock)
    first = queue.push(op.bind("waits"))
    scheduler = callboard.Scheduler(queue)
    scheduler.add(op.bind("tick"), "* * * * *")
    scheduler.sync("serialtest")
    clock.advance(120)
    testing.drain(queue)
    queue.send(first, "go")
    testing.drain(queue)
    assert ran == ["waits", "tick", "tick"]


@pytest.mark.parametrize("options", [{}, {"at_most_once": True}, {"expires": 5}, {"unique": Unique("u", "started")}])
def test_a_job_is_not_sent_ahead_if_that_would_count_as_its_start(queue, options):
    assert spec_of(queue.store.job(queue.push(op.bind("a"), **options)).key_spec).may_wait == (not options)


def test_each_job_changes_the_state_once(queue):
    ids = queue.push_many([count.bind(how) for how in ("retries", "sleeps", "other key", "clears", "")])
    testing.drain(queue, delayed=True)
    assert (queue.results(ids, timeout=0), queue.state("account:1")) == ([1, 2, 3, 4, 1], {"total": 1})


@pytest.mark.parametrize(
    ("how", "message"),
    [
        ("own key", "its own serial key"),
        ("in a step", "step"),
        ("too large", "the old state stays"),
        ("not plain", "the old state stays"),
    ],
)
def test_a_misuse_fails_the_job_at_once_and_leaves_the_state(queue, how, message):
    _, bad, last = queue.push_many([count.bind(), count.bind(how), count.bind()])
    testing.drain(queue)
    with pytest.raises(callboard.JobFailed, match=message):
        queue.result(bad, timeout=0)
    assert (queue.result(last, timeout=0), ran) == (2, [])


def test_an_inline_queue_keeps_the_state():
    with testing.inline() as queue:
        queue.push_many([count.bind(), count.bind()])
        assert queue.state("account:1") == {"total": 2}
