"""Jobs stored by the released versions are shown, finished and retried after `callboard migrate`.

See fill_store.py and fill_more.py. Only commands and the public API look at it, so that no table matters here.
"""

from __future__ import annotations

import json
from collections import Counter
from itertools import accumulate
from pathlib import Path

import pytest
from fill_store import EVERYTHING
from kit import eventually
from old_version import SECOND
from stored_data import output_file
from upgrade_app import add, report
from upgradekit import WAIT_S, becomes, leading, reports, run_command, working

import callboard

pytestmark = [pytest.mark.slow, pytest.mark.whole_matrix]

of_the_second = pytest.mark.parametrize("release", [SECOND])


@pytest.fixture
def client(url):
    with callboard.Client(url) as made:
        yield made


def states(queue, job_ids):
    return {job_id: queue.job(job_id).state for job_id in job_ids}


# What commands tell ---------------------------------------------------------------------------------------------------

OTHERWISE = {"store", "next", "why", "health", "nodes", "leader", "slots", "empty_in_s"}
"""Output that varies with time or place; and bd7c242 counted on nodes that were dead."""
OF_A_JOB = {
    "id",
    "name",
    "queue",
    "priority",
    "max_attempts",
    "at_most_once",
    "unique",
    "pushed_ms",
    "expires_ms",
    "arguments",
    "headers",
}
UNDER_WAY = ("delayed", "ready", "assigned", "running", "failed")


def lost(new, old, place=""):
    """Return the parts of the old version's answer that are missing or changed; additions are allowed."""
    if isinstance(old, dict) and isinstance(new, dict):
        for key in old.keys() - OTHERWISE:
            yield from lost(new.get(key, "(nothing)"), old[key], f"{place}.{key}")
    elif isinstance(old, list) and isinstance(new, list) and len(new) == len(old):
        for number, (one, other) in enumerate(zip(new, old, strict=True)):
            yield from lost(one, other, f"{place}[{number}]")
    elif new != old:
        yield f"{place}: {new!r} instead of {old!r}"


def lasting(line, answer, loose):
    """An answer without what a migration may do in the next leader's place.

    `loose` has the queue of each job that a dead node held, or that was unroutable: it may be given back at once.
    What becomes of these in the end is compared below.
    """
    if line.startswith("job ") and answer["id"] in loose:
        return {key: answer[key] for key in OF_A_JOB}
    if line == "failed list":
        return [job for job in answer if job["id"] not in loose]
    if line.startswith("jobs --state"):  # those that wait may be listed in wait list order
        return sorted(answer, key=lambda job: job["id"])
    if line != "status":
        return answer
    queues = [
        {key: value for key, value in queue.items() if key not in UNDER_WAY}
        | {"under way": sum(queue[state] for state in UNDER_WAY)}
        if queue["queue"] in loose.values()
        else queue
        for queue in answer["queues"]
    ]
    return {
        "epoch": answer["epoch"],
        "paused": answer["paused"],
        "queues": queues,
        "jobs": [answer["jobs"]["total_jobs"], answer["jobs"]["completed_jobs"]],
    }


def with_delayed_keys(output):
    """Return a release's output with the state that a job with keys now has while it waits for a time."""
    for line, answer in output.items():
        if line == "job key-later":
            answer["state"] = "delayed"
            del answer["due_ms"]  # the release showed none
        elif line.startswith("jobs --state waiting"):
            answer[:] = [job for job in answer if job["id"] != "key-later"]
    return output


@pytest.mark.commit("sqlite")
@pytest.mark.usefixtures("url")
def test_commands_print_the_same_as_in_the_release(kind, release):
    output = with_delayed_keys(dict(json.loads(output_file(kind, release).read_text())))
    loose = {
        job["id"]: job["queue"]
        for line, job in output.items()
        if line.startswith("job ") and (job["state"] in {"assigned", "running"} or job["id"] == "unknown")
    }
    assert [
        found
        for line, old in output.items()
        for found in lost(lasting(line, run_command(line), loose), lasting(line, old, loose), f"callboard {line}: ")
    ] == []


def test_results_keys_limits_and_the_failed_list_go_on(url):
    queue = callboard.connect(url)
    assert queue.result("completed", 0) == 5
    assert queue.result("everything", 0) == EVERYTHING
    with pytest.raises(callboard.JobFailed, match="no such shop") as failed:
        queue.result("failed", 0)
    assert (failed.value.kind, "in fail" in failed.value.traceback) == ("ValueError", True)
    listed = {job.id: job for job in queue.failed.list()}
    order = listed["failed-order"]
    assert (order.error_kind, order.arguments) == ("PermanentError", {"number": 7, "items": []})
    queue.failed.retry(listed.pop("failed"))
    assert [job.id for job in queue.failed.list()] == list(listed)
    with pytest.raises(callboard.Conflict, match="its id 'ready' belongs to job 'Order'"):
        queue.push(add.bind(1, 1), id="ready")
    assert queue.push(add.bind(1, 1), id="holds-key") == "holds-key"
    for key, holder in (
        ("invoice:1", "holds-key"),
        ("year", "holds-key-for-years"),
        ("next", "holds-key-until-started"),
    ):
        assert queue.push(add.bind(1, 1), unique=key) == holder
    with pytest.raises(callboard.QueueFull):
        queue.push(report.bind(), queue="bounded")
    assert {entry.name: (entry.arguments, entry.missed) for entry in callboard.Scheduler(queue).list()}.items() >= {
        "every-minute": ({"day": "cron"}, "once"),
        "add@30_2_29_2_any": ({"a": 9, "b": 9}, "skip"),
    }.items()


# What a node does -----------------------------------------------------------------------------------------------------

POOLS = ("default:1", "orders=1,held=1,given=1,ranks=1,keys=1,bounded=1,paused=1,cron=1:1")
ENDS = {
    "retried": ("completed", 2, 0),
    "running": ("completed", 1, 1),
    "running-once": ("failed", 0, 1),
    "assigned": ("completed", 1, 0),
    "delayed": ("completed", 1, 0),
    "for-years": ("delayed", 0, 0),
    "ready": ("completed", 1, 0),
    "careful": ("completed", 1, 0),
    "unknown": ("completed", 1, 0),
    "failed": ("completed", 1, 0),
    "failed-order": ("failed", 1, 0),
    "in-paused-queue": ("ready", 0, 0),
    **{f"priority{priority}": ("completed", 1, 0) for priority in ("-5", "+5", "+0")},
    **{f"holds-key{until}": ("completed", 1, 0) for until in ("", "-for-years", "-until-started")},
    **{f"in-bounded-queue-{number}": ("completed", 1, 0) for number in (1, 2)},
}
"""State, attempts and losses of each job that had not finished, once a node of today's has worked."""


def ends(queue, job_ids):
    """As ENDS."""
    return {job.id: (job.state, job.attempts, job.losses) for job in map(queue.job, job_ids)}


@pytest.mark.commit("sqlite")
def test_a_node_of_today_runs_what_waits_and_what_is_retried(client):
    for job_id in ("failed", "failed-order"):  # the second one fails again; left alone, it would be pruned after a year
        client.queue.failed.retry(job_id)
    Path("mended").touch()
    with leading("node-9", *POOLS):
        becomes(
            lambda: [
                (one.draining, {pool.name: pool.slots for pool in one.pools}.get("default"))
                for one in client.status().nodes
                if one.node == "node-9"
            ],
            [(True, 3)],
        )
        assert client.status().epoch > 1
        assert reports() == []
        client.drain("node-9", draining=False)
        becomes(lambda: ends(client.queue, ENDS), ENDS)
        eventually(lambda: "cron" in reports(), WAIT_S, "the cron entry fired")
        client.resume("paused")
        assert client.queue.result("in-paused-queue", WAIT_S) == "paused"
    assert [line for line in reports() if "priority" in line] == ["priority +5", "priority +0", "priority -5"]


@of_the_second
def test_a_job_that_lost_two_nodes_runs_alone(client):
    Path("hold").touch()
    with leading("today", "risky:3"):
        becomes(lambda: client.queue.job("alone").state, "running")
        beside = client.push(add.bind(1, 2), queue="risky")
        becomes(lambda: run_command(f"why {beside}")["code"], "node_isolating")
        Path("hold").unlink()
        assert client.queue.result(beside, WAIT_S) == 3
    assert ends(client.queue, ["alone"]) == {"alone": ("completed", 1, 2)}


FLOWS = {"chain": 16, "chord": [10, 11, 12, 13, 14], "broken": 10, "grown": 3, "unheard": 42, "unseen": 7}
LEFT = (
    "chain b",
    "chain c",
    "chord 1",
    "chord 3",
    "chord end",
    "broken b",
    "broken c",
    "grown page 0",
    "grown page 1",
    "grown page 2",
    "grown end",
    "unheard b",
    "unseen a",
    "unseen b",
    "mail 7",
    "mail 8",
)
"""The remaining work of workflows and of jobs with steps."""


@of_the_second
def test_workflows_and_steps_go_on_where_they_were(client):
    queue = client.queue
    assert queue.result("over", 0) == [0, 2, 4]
    assert queue.steps("chord")["parts"].result() == [10, None, 12, None, 14]
    for job_id in ("broken", "broken~b", "steps-failed"):  # the step by itself, or a leader prunes it after a year
        client.failed.retry(job_id)
    Path("mended").touch()
    with leading("today", "flows=1,slow=1:2"):
        becomes(lambda: set(states(queue, FLOWS).values()), {"completed"})
        assert {flow: queue.result(flow, 0) for flow in FLOWS} == FLOWS
        assert queue.steps("grown")["pages"].result() == [100, 101, 102]
        for job_id, order in (("steps-failed", 7), ("steps-running", 8)):
            assert queue.result(job_id, WAIT_S) == [
                f"reserve {order}, before the upgrade",
                f"charge {order}, before the upgrade",
                f"mail {order}, after the upgrade",
            ]
    repeated = ["broken tidy"] if "broken tidy" in reports() else []  # an always step does, unless it is pruned first
    assert Counter(reports()) == Counter([*LEFT, *repeated])
    assert reports().index("grown end") > max(reports().index(f"grown page {page}") for page in range(3))


HOLDERS = {
    f"{key}-{number}": "running" if number < 2 else "waiting"
    for key, jobs in (("stripe", 4), ("account:1", 4), ("account:2", 3))
    for number in range(jobs)
}
"""Each key lets two run: those that had it. The fourth has the highest priority, and would be admitted first."""


@of_the_second
def test_limits_are_kept_and_tenants_take_turns(client):
    queue = client.queue
    client.failed.retry("key-failed")
    for file in ("mended", "hold"):
        Path(file).touch()
    # A holder that gets no slot within a second gives its key to the more urgent job. So the slots come first.
    with working(queue, "limited=1,narrow=1:9", "shared:1"), leading("today", flags=("--role", "leader")):
        becomes(lambda: states(queue, [*HOLDERS, "key-failed"]), HOLDERS | {"key-failed": "completed"})
        assert [run_command(f"why {job_id}")["code"] for job_id in ("stripe-3", "rated-2")] == ["key", "key"]
        client.resume("shared")
        queue.results(["key-rests", "acme-11", "globex-2"], WAIT_S)
        assert states(queue, HOLDERS) == HOLDERS
        Path("hold").unlink()
        queue.results(list(HOLDERS), WAIT_S)
        assert states(queue, ("rated-2", "key-later")) == {"rated-2": "waiting", "key-later": "delayed"}
        client.limit_key("api", running=5)
        assert queue.result("rated-2", WAIT_S) == "rated 2"
    done = reports()
    for key in ("stripe", "account:1", "account:2"):
        assert max(accumulate(1 if line[0] == "+" else -1 for line in done if line[1:] == key)) == 2
    turns = [line for line in done if line.startswith(("acme", "globex"))]
    assert [line for line in turns if line.startswith("acme")] == [f"acme {number}" for number in range(12)]
    assert turns.index("globex 2") < turns.index("acme 8")  # though it was pushed last


@of_the_second
def test_no_tick_fires_twice_and_none_is_lost(url):
    queue = callboard.connect(url)
    (fired,) = (entry for entry in callboard.Scheduler(queue).list() if entry.name == "fired")
    for name in ("first", "second"):  # neither leader may do what was done before it
        with leading(name, "cron:1"):
            eventually(lambda: "tick owed" in reports(), WAIT_S, "the missed tick fired")
            queue.result(queue.push(add.bind(1, 1), queue="cron"), WAIT_S)
    assert [line for line in reports() if line.startswith("tick")] == ["tick owed"]
    last = f"cron:fired:{fired.last_tick:%Y%m%dT%H%M%SZ}"
    assert [job.id for job in queue.jobs(queue="ticks") if job.id <= last] == []  # later years have their own
    before = {entry["name"] for entry in run_command("schedule list")}
    scheduler = callboard.Scheduler(queue)
    scheduler.add(report.bind("kept"), "0 0 29 2 *", "kept")
    scheduler.sync("shop")
    assert before - {entry["name"] for entry in run_command("schedule list")} == {"dropped"}


@pytest.mark.usefixtures("url")
def test_migrated_store_is_copied_to_each_kind_of_store(check_copies):
    check_copies()
