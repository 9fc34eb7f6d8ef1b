"""Jobs in a shared call of `@callboard.batched` stay ordinary jobs, on a real node."""

import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import nativekit
import pytest
from clikit import Place
from kit import eventually

WAIT_S = 60
shared = pytest.mark.parametrize("executor", ["thread", "asyncio"])
every_job = pytest.mark.parametrize("job", ["plain", "awaited", "acall", "step", "astep"])


class Service(Place):
    def start(self, executor, wait_s=3600):
        """Start a node. By default only full batches run, so the test decides which jobs share one."""
        return self.node(f"--executor=default={executor}", "--queue=default:3", BATCH_WAIT_S=str(wait_s))

    def ask(self, job, *items, **options):
        return [self.client.push_named(f"batched.{job}", {"item": item}, max_attempts=1, **options) for item in items]

    def results(self, ids):
        return [str(result) for result in self.client.queue.results(ids, timeout=WAIT_S, return_exceptions=True)]

    def calls(self):
        """Return the pid and the items of each call."""
        return [line.split(" ", 1) for line in (self.folder / "calls").read_text().splitlines()]


@pytest.fixture
def service(tmp_path):
    made = Service(tmp_path)
    shutil.copy(Path(__file__).with_name("batched_app.py"), tmp_path / "shop.py")
    (tmp_path / "calls").touch()
    (tmp_path / "held").touch()
    return made


@pytest.mark.ci
@shared
def test_jobs_of_several_tenants_share_a_call_and_a_bad_one_fails_alone(service, executor):
    with service.start(executor):
        for job in ("plain", "awaited"):
            ids = [service.ask(job, item, tenant=item)[0] for item in ("bad", "a", "b")]
            bad, *good = service.results(ids)
            assert "too long" in bad
            assert good == ["A", "B"]
    assert [items for _, items in service.calls()].count("a b bad") == 2


@pytest.mark.slow
@shared
@every_job
def test_a_cancel_and_a_timeout_within_a_call_spare_the_other_job(service, executor, job):
    with service.start(executor) as node:
        cancelled, spared = service.ask(job, "held", "b")
        timed_out = service.ask(job, "a", timeout=2, at_most_once=True)
        eventually(service.calls, WAIT_S, "the call has begun")
        service.client.queue.cancel(cancelled)
        assert "cancelled" in service.results([cancelled])[0]
        assert "timeout of 2 s" in service.results(timed_out)[0]
        (service.folder / "held").unlink()
        assert service.results([spared, *service.ask(job, *"cde")]) == list("BCDE")
        assert not [event for event in node.events if event.get("event") in ("job.warning", "job.left_behind")]
    pid = service.calls()[0][0]
    assert service.calls() == [[pid, "a b held"], [pid, "c d e"]]


@pytest.mark.slow
@shared
@pytest.mark.parametrize(
    ("job", "item"),
    [
        *((job, "held") for job in ("plain", "awaited", "once", "to_thread")),
        ("plain", "native"),
        ("acall", "native"),
        ("awaited", "deaf"),
    ],
)
def test_an_item_that_hangs_costs_the_other_jobs_no_attempt(service, executor, job, item):
    with service.start(executor) as node:
        hung, *good = service.results(service.ask(job, item, "a", "b", timeout=2))
        assert "timeout" in hung.lower()
        assert good == ["A", "B"]
        node.wait_event("job.warning", code="batch_timeout")
        assert service.results(service.ask(job, *"cde")) == list("CDE")
    assert (len({pid for pid, _ in service.calls()}) == 1) == (item == "held")


@pytest.mark.slow
def test_an_async_function_that_blocks_the_shared_loop_gets_its_process_replaced(service):
    with service.start("asyncio"):
        assert "timeout" in service.results(service.ask("awaited", "native", "a", "b", timeout=2))[0]
        assert service.results(service.ask("awaited", *"cde")) == list("CDE")


@pytest.mark.slow
@pytest.mark.parametrize("executor", ["process", "thread", "asyncio"])
def test_a_hung_call_that_its_job_has_left_gets_its_process_replaced(service, executor):
    with service.start(executor, wait_s=0) as node:
        assert "timeout" in service.results(service.ask("impatient", "native", timeout=3))[0].lower()
        assert service.results(service.ask("acall", *"abc")) == list("ABC")
        assert "batched function model" in node.wait_event("job.left_behind")["left"]


@pytest.mark.slow
@shared
def test_a_stopping_node_starts_the_batch_that_waits(service, executor):
    with service.start(executor) as node:
        ids = service.ask("awaited", "a")
        eventually(lambda: service.client.store.job(ids[0]).started_ms, WAIT_S, "the job has started")
        assert node.stop() == 0
    assert service.client.queue.result(ids[0], timeout=0) == "A"


@pytest.mark.slow
def test_an_unused_model_is_freed_with_its_thread(service):
    with service.start("thread"):
        assert service.results(service.ask("load", *"ab")) == list("ab")
        eventually(lambda: service.results(service.ask("count", "callboard-batch")) == ["0"], WAIT_S, "both are gone")


ARRAYS = """
import asyncio, callboard, numpy, pandas

output = numpy.zeros((4, 2))

@callboard.batched(size=4)
async def model(items):
    for image, frame in items:
        image /= 2
        image.resize(1, 2, refcheck=False)
        frame["x"] *= frame.pop("factor")
    if len(items) > 2:
        raise MemoryError
    output[: len(items)] = [image[0] + frame["x"][0] for image, frame in items]
    return output[: len(items)]

async def main():
    items = [(numpy.full(2, 2.0 * n), pandas.DataFrame({"x": [n], "factor": [10]})) for n in range(8)]
    rows = await asyncio.gather(*map(model, items))
    assert [row.tolist() for row in rows] == [[11 * n] * 2 for n in range(8)], rows

asyncio.run(main())
"""


@pytest.mark.slow
def test_arrays_and_data_frames_are_restored_and_rows_are_copied():
    subprocess.run([sys.executable, "-c", ARRAYS], env=os.environ | nativekit.variables(), timeout=WAIT_S, check=True)


@pytest.mark.slow
@shared
@pytest.mark.parametrize("victim", ["worker process", "node"])
def test_after_a_kill_within_a_call_each_job_gets_its_result(service, executor, victim):
    with service.start(executor, wait_s=3) as node:
        ids = service.ask("step", "held", "a", "b")
        ((pid, items),) = eventually(service.calls, WAIT_S, "the call has begun")
        assert items == "a b held"
        os.kill(node.process.pid if victim == "node" else int(pid), signal.SIGKILL)
        with service.start(executor, wait_s=0):
            eventually(lambda: service.calls()[1:], WAIT_S, "a job runs again")
            (service.folder / "held").unlink()
            assert service.results(ids) == ["HELD", "A", "B"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("executor", "job", "remedy"),
    [
        ("process", "plain", "--executor default=thread"),
        ("process", "astep", "--executor default=thread"),
        ("process", "acall", "--executor default=thread"),
        ("asyncio", "blocking", "await model.acall(item)"),
    ],
)
def test_a_call_that_can_t_be_shared_works_and_warns_once_in_a_process(service, executor, job, remedy):
    with service.start(executor, wait_s=0) as node:
        assert service.results(service.ask(job, *"abcde")) == list("ABCDE")
        node.stop()
    warnings = [event["message"] for event in node.events if event.get("code") == "batch_not_shared"]
    assert len(warnings) == len({pid for pid, _ in service.calls()}) <= 3
    assert remedy in warnings[0]
