"""As `every_name.py`, for the names that callboard 40637f4 has beyond those. It runs by that version and by today's."""

from __future__ import annotations

import asyncio
from collections import Counter
from datetime import UTC, datetime, timedelta

from every_name import refused

import callboard
from callboard import messages, testing

STORE = "sqlite:///more.db"
CALLS: Counter[str] = Counter()
PUSHES: list[callboard.Push] = []

callboard.prefix_jobs(module="billing_of_the_shop", prefix="billing")


# Jobs and hooks -------------------------------------------------------------------------------------------------------


@callboard.job(limit=["api", "account:1"], tenant=callboard.Tenant("acme", weight=2))
def double(number: int) -> int:
    return 2 * number


@callboard.job
def total(numbers: list[int]) -> int:
    return sum(numbers)


@callboard.job(cron=callboard.Cron("0 0 29 2 *", timezone="Europe/Berlin", missed="once", window=3600))
def leap() -> None:
    pass


@callboard.job(max_attempts=1)
def breaks() -> None:
    raise ValueError("it broke")


@callboard.job(limit="shy")
def shy() -> str:
    if counted("shy") == 1:
        raise callboard.Throttled(after=timedelta(seconds=5), message="too many")
    return "at last"


@callboard.job(max_attempts=2, retry_after=0)
def stepwise() -> int:
    job = callboard.current_job()
    done = job.step("first", counted, what="step")
    if job.attempt == 1:
        raise ConnectionError
    return done


@callboard.job
async def awaits() -> int:
    return await callboard.current_job().astep("first", asyncio.sleep, 0, result=4)


@callboard.job
def finds() -> None:
    callboard.current_job().workflow.add("found", [double.bind(1), double.bind(2)])


def counted(what: str) -> int:
    CALLS[what] += 1
    return CALLS[what]


def node_starts() -> None:
    counted("node")


def child_starts() -> None:
    counted("child")


def child_stops() -> None:
    counted("stop")


def around(job: callboard.JobContext):
    counted(f"around {job.name}")
    yield


@callboard.around_push
def pushing(push: callboard.Push):
    push.headers["trace"] = "1"
    yield
    PUSHES.append(push)


callboard.on_node_start(function=node_starts)
callboard.on_child_start(child_starts)
callboard.on_child_stop(child_stops)
callboard.around_job(around)


def jobs() -> None:
    cron = callboard.Cron(line="@daily")
    assert (cron.line, cron.timezone, cron.missed, cron.window) == ("@daily", "UTC", "skip", None)
    tenant = callboard.Tenant(name="acme")
    assert (tenant.name, tenant.weight) == ("acme", 1)
    assert callboard.Throttled(1).exit_code == 1
    clock = testing.FakeClock()
    queue = testing.memory_queue(clock, cron=False)
    ids = [queue.push(job.bind(), eta=clock.now()) for job in (shy, stepwise, awaits)]
    push = PUSHES[0]
    assert (push.names, push.queue, push.count, push.headers, push.ids) == (
        ("shy",),
        "default",
        1,
        {"trace": "1"},
        (ids[0],),
    )
    with testing.as_default(queue):
        asyncio.run(testing.adrain(queue, max_jobs=100, delayed=True))
    assert queue.results(job_ids=ids, timeout=0, return_exceptions=False) == ["at last", 1, 4]
    assert CALLS["around stepwise"] == 2


# Workflows, and looks at jobs -----------------------------------------------------------------------------------------


def workflows() -> None:
    queue = testing.memory_queue()
    flow = callboard.Workflow(name="sums").add("parts", [double.bind(1), double.bind(2)], priority=1)
    flow.add(name="sum", jobs=total.bind(callboard.result(step="parts"))).add("find", finds.bind(), after="sum")
    flow.add("tidy", total.bind([]), after=["find"], always=True)
    ids = [
        queue.push(one)
        for one in (
            flow,
            callboard.chain(double.bind(1), double.bind(callboard.result())),
            callboard.group(jobs=[double.bind(3)]),
            callboard.chord([double.bind(4), double.bind(5)], callback=total.bind(callboard.result())),
            breaks.bind(),
        )
    ]
    with testing.as_default(queue):
        testing.drain(queue)
    *returned, error = asyncio.run(queue.aresults(ids, timeout=0, return_exceptions=True))
    assert (returned, type(error)) == ([None, 4, [6], 18], callboard.JobFailed)
    steps = queue.steps(flow_id=ids[0])
    step = steps["sum"]
    assert (step.name, step.state, step.after, step.always, step.jobs, step.done, step.failed, step.result()) == (
        "sum",
        "done",
        ("parts",),
        False,
        1,
        1,
        0,
        6,
    )
    assert steps["found"].result() == [2, 4]
    job = queue.job(job_id=ids[-1])
    assert isinstance(job, callboard.JobView)
    assert (job.id, job.name, job.queue, job.state, job.arguments, job.headers, job.tags, job.priority) == (
        ids[-1],
        "breaks",
        "default",
        "failed",
        {},
        {"trace": "1"},
        (),
        0,
    )
    assert (job.attempts, job.losses, job.max_attempts, job.progress, job.error_kind, job.error, job.result) == (
        1,
        0,
        1,
        None,
        "ValueError",
        "it broke",
        None,
    )
    assert "it broke" in job.traceback
    assert job.pushed_at <= job.due_at <= (job.started_at or job.due_at) <= job.finished_at
    assert job.node
    page = queue.jobs(state="completed", queue="default", name="double", tag=None, limit=2, before=None)
    assert isinstance(page, callboard.JobPage)
    assert len({job.id for job in (*page, *queue.jobs(name="double", limit=2, before=page.next))}) == 4


# Orders ---------------------------------------------------------------------------------------------------------------


def orders() -> None:
    queue = callboard.connect(STORE)
    scheduler = callboard.Scheduler(queue)
    scheduler.add(total.bind([1]), "0 0 29 2 *", "entry")
    scheduler.sync(program="shop")
    config = callboard.WorkerConfig(concurrency=1, app=("every_more",), log_style="off", job_secrets=())
    assert not config.job_secrets
    worker = callboard.Worker(queue, config, node_id="w")
    worker.start()
    with callboard.Client(STORE, by="ada") as client:
        client.limit("bounded", max_depth=1, aging=timedelta(minutes=1))
        with refused(callboard.QueueFull):
            queue.push_many([total.bind([]), total.bind([])], queue="bounded")
        client.limit_key("api", running=2, rate=100, per=60)
        assert queue.result(client.push_named("double", {}, texts={"number": "21"}), 30) == 42
        client.pause_entry("entry", by="bob")
        client.resume_entry(name="entry", by="bob")
        assert queue.result(client.run_entry("entry", by="bob"), 30) == 1
        assert [node.node for node in client.status(history=None).nodes] == ["w"]
        assert list(client.events(event="order.given", missing=print))
        failures(client)
        assert client.purge("bounded", told=None) == 0
    worker.stop()
    queue.push(total.bind([]), at=datetime.now(UTC))
    asyncio.run(queue.apush(total.bind([]), connection=None))


def failures(client: callboard.Client) -> None:
    """The failed list, and orders as messages."""

    def failed() -> callboard.FailedJob:
        with refused(callboard.JobFailed):
            client.queue.result("bad", 30)
        return client.failed.list()[0]

    client.push(breaks.bind(), id="bad")
    client.order(order=messages.RetryFailed(job_id="bad", token=failed().token), by="bob", told=None)
    failed()
    assert client.order(messages.RetryAllFailed(queue="default", until_ms=None)).count == 1
    failed()
    assert client.order(messages.ForgetFailed(job_ids=("bad",), queue=None, until_ms=None)).count == 1
    assert client.failed.retry_all() == 0
    for order in (
        messages.SetKeyLimit(key="api", running=1, rate=2, per_s=3.0),
        messages.SetLimits(queue="bounded", max_depth=2, aging_s=5.0),
        messages.RunSchedule(name="entry", job_id="by-hand"),
        messages.PauseSchedule("entry", paused=True),
        messages.RemoveSchedule(name="entry"),
        messages.PruneFinished(until_ms=None),
    ):
        assert isinstance(client.order(order), messages.Done)
    assert messages.AdoptCluster(cluster_id="id", backend="etcd") == messages.AdoptCluster("id", "etcd")


if __name__ == "__main__":
    for part in (jobs, workflows, orders):
        part()
