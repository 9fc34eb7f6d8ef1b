"""`take`, `take_many`, `continue_as_new` and `post` in a queue for tests."""

from __future__ import annotations

import asyncio
import itertools
import threading
from contextlib import suppress
from types import SimpleNamespace

import pytest
from durablekit import as_job, open_lab

import callboard
from callboard import current_job, testing
from callboard.actors.leader.inboxes import check_inboxes
from callboard.backends.durable import inbox_waits
from callboard.backends.durable.open_questions import OpenQuestions
from callboard.backends.durable.run_state import RunState
from callboard.backends.executors.runs.run import Run
from callboard.backends.store.encrypted import sealed
from callboard.core.durable import inbox
from callboard.core.errors import Conflict, PayloadTooLarge, UsageError
from callboard.core.kv.kinds import MAIL
from callboard.core.kv.values import Drop, InList
from callboard.core.records import PoolReport, PoolView, QueueShare
from callboard.core.storage.payload_keys import PayloadKeys
from callboard.fakes.read_only_store import Left, unwritten
from callboard.monitoring.why import reason_of


@pytest.fixture
def lab():
    with open_lab() as made:
        yield made


def two():
    return [current_job().take("first"), current_job().take("second")]


async def atwo():
    return [await current_job().atake("first"), await current_job().atake("second")]


def why(lab, job_id):
    return reason_of(callboard.Client(), lab.queue.store.job(job_id)).sentence


def test_timeout_is_stored_and_closes_nothing(lab):
    def job():
        own = current_job()
        return [own.take("now", 0, "none"), own.take_many("some", 3, 10), own.take("null", None, "none")]

    assert lab.start(job) == ["asleep"]
    lab.queue.post(lab.id, 1)
    assert all(part in why(lab, lab.id) for part in ("messages ('some')", "callboard post", "inbox, of 3 that it"))
    assert (lab.work(9), lab.work(1)) == ([], ["asleep"])
    asyncio.run(lab.queue.apost(lab.id, None))
    testing.drain(lab.queue, check_replay=True)
    assert lab.finish() == ["none", [1], None]
    assert [(one.kind, one.state, one.result()) for one in lab.queue.steps(lab.id).values()] == [
        ("take", "done", value) for value in (None, [1], None)
    ]


def test_take_that_loses_a_race_takes_nothing(lab):
    async def job():
        with suppress(TimeoutError):
            lab.did.append(await asyncio.wait_for(current_job().atake("loser"), 100))
        return await atwo()

    lab.start(job)
    lab.clock.advance(200)
    for value in "ab":
        lab.queue.post(lab.id, value)
        lab.work()
    assert (lab.finish(), lab.did) == (["a", "b"], [])


def test_take_that_won_a_race_wins_it_in_the_retry(lab):
    async def job():
        take, sleep = map(asyncio.create_task, (current_job().atake("take"), current_job().asleep("sleep", 100)))
        (winner,), (loser,) = await asyncio.wait([take, sleep], return_when=asyncio.FIRST_COMPLETED)
        loser.cancel()
        return lab.do(winner.result(), fails=1)

    lab.start(job)
    lab.queue.post(lab.id, "in time")
    lab.clock.advance(200)
    assert lab.finish() == "in time"


def test_message_is_left_over_if_the_job_returns_during_its_take(lab, monkeypatch):
    complete, taken, returned = inbox_waits.RunInbox.complete, threading.Event(), threading.Event()
    # As in a worker without hooks, the job completes while its event loop runs.
    monkeypatch.setattr(Run, "within_hooks", property(lambda _: False, lambda *_: None))
    # This holds up both the message's delivery and the task's cancel.
    monkeypatch.setattr(OpenQuestions, "close", lambda *_: (taken.set(), returned.wait(60)))
    monkeypatch.setattr(
        inbox_waits.RunInbox,
        "complete",
        lambda *args, **how: returned.is_set() or (complete(*args, **how), returned.set()),
    )

    async def job():
        lab.did.append(asyncio.create_task(current_job().atake("listener")))
        await asyncio.to_thread(taken.wait, 60)

    lab.id = lab.queue.post(lab.queue.push(as_job(job).bind()), "a")
    assert (lab.finish(), lab.queue.inbox(lab.id).messages) == (None, ["a"])


@pytest.mark.parametrize("goes_on", [False, True])
def test_take_that_is_cancelled_during_its_write_puts_the_message_back(lab, monkeypatch, goes_on):
    write, writing, cancelled = lab.queue.store.apply_changes, threading.Event(), threading.Event()

    def slow_write(changes, *args, **options):
        if any(isinstance(one, Drop) and one.kind == MAIL for one in changes[0].writes):
            writing.set()
            assert cancelled.wait(60)
        return write(changes, *args, **options)

    async def job():
        task = asyncio.create_task(current_job().atake("loser"))
        await asyncio.to_thread(writing.wait, 60)
        task.cancel()
        await asyncio.wait([task])
        cancelled.set()
        return await atwo() if goes_on else []

    lab.id = lab.queue.push(as_job(job).bind())
    for value in "ab":
        lab.queue.post(lab.id, value)
    monkeypatch.setattr(lab.queue.store, "apply_changes", slow_write)
    assert lab.finish() + lab.queue.inbox(lab.id).messages == ["a", "b"]


async def both_at_once():
    await asyncio.gather(current_job().atake("a"), current_job().atake("b"))


@pytest.mark.parametrize(
    ("function", "error"),
    [
        (both_at_once, "while 'a' does"),
        (lambda: current_job().take_many("a", 1001), "from 1 to 1,000"),
        (lambda: current_job().continue_as_new(), "this job was pushed"),
        (lambda: current_job().step("s", two), "within the step"),
    ],
)
def test_misuse_fails_the_job(lab, function, error):
    lab.start(function, serial="key")
    with pytest.raises(callboard.JobFailed, match=error):
        lab.finish()


def test_post_refuses_what_cannot_have_an_inbox(lab):
    queue, job = lab.queue, as_job(two).bind()
    for to, error in [
        (job, "no serial key"),
        (as_job(two, serial="k", unique="u").bind(), "unique="),
        (as_job(two, serial="k", at_most_once=True).bind(), "at_most_once="),
        ("nobody", "no job has"),
        (queue.push(callboard.chain(job)), "is a workflow"),
        (queue.push(job, unique=callboard.Unique("d", debounce=5)), "debounced"),
    ]:
        with pytest.raises(callboard.QueueError, match=error):
            queue.post(to, 1)
    with pytest.raises(callboard.InvalidArgument, match="transaction"):
        queue.post(queue.push(job), 1, connection=object())
    with pytest.raises(PayloadTooLarge):
        queue.post(queue.push(job), bytes(64 << 10))


def test_child_gets_a_post_to_the_id_that_its_parent_shows(lab):
    child = as_job(two)
    lab.start(lambda: current_job().run("child", child.bind()))
    child_id = lab.queue.steps(lab.id)["child"].child
    for value in "abc":
        lab.queue.post(child_id, value)
    assert (lab.finish(), lab.queue.inbox(child_id).messages) == (["a", "b"], ["c"])


def test_another_tenant_neither_posts_nor_takes_by_a_chosen_id(lab):
    reader = lab.queue.post(as_job(two, serial="k", tenant="a", delay=60).bind(), "private", id="m")
    with pytest.raises(Conflict, match="another tenant"):
        lab.queue.post(as_job(two, serial="k", tenant="b").bind(), 1, id="m")
    lab.id = lab.queue.push(as_job(two).bind(), id=reader[:-16] + "0" * 16)
    for value in "ab":
        lab.queue.post(lab.id, value)
    lab.work()
    assert (lab.queue.result(lab.id, 0), lab.queue.inbox(reader).messages) == (["a", "b"], ["private"])


def test_full_inbox_refuses_until_messages_are_taken(lab, monkeypatch):
    monkeypatch.setattr(inbox, "MESSAGES_MAX", 3)
    lab.start(lambda: (two(), current_job().receive("end")))
    for room in (3, 2):
        for value in range(room):
            lab.queue.post(lab.id, value)
        with pytest.raises(callboard.QueueFull, match="3 wait"):
            lab.queue.post(lab.id, "more")
        assert lab.queue.inbox(lab.id, limit=1).count == 3
        lab.work()


def test_large_batch_is_taken_whole(lab):
    lab.start(lambda: sum(map(len, current_job().take_many("all", 5))))
    for _ in range(5):
        lab.queue.post(lab.id, bytes(65_000))
    assert lab.finish() == 325_000


def test_readers_that_take_nothing_are_delayed_ever_longer(lab):
    lab.queue.post(as_job(lambda: lab.did.append(lab.queue.store.store_now_ms()), serial="k").bind(), 1)
    testing.drain(lab.queue, max_jobs=15, delayed=True)
    assert [round((b - a) / 1000) for a, b in itertools.pairwise(lab.did)] == [min(2**n, 3600) for n in range(14)]
    lab.work()
    assert "15 reader(s) in a row ended without taking" in why(lab, lab.queue.store.pushed[-1].id)


def test_next_reader_follows_once_its_queue_has_room():
    queue = testing.memory_queue(clock := testing.FakeClock(), max_jobs=1, cron=False)
    queue.cancel(reader := queue.post(as_job(two, serial="k").bind(), 1))
    queue.later(5, as_job(lambda: None).bind())
    testing.drain(queue)
    assert queue.inbox(reader).summary == "1 message is waiting for the next reader"
    for _ in range(2):
        clock.advance(6)
        testing.drain(queue)
    assert (queue.inbox(reader).count, queue.inbox(queue.store.pushed[-1].id).messages) == (0, [1])


def test_reader_continues_with_the_keys_state_after_each_timeout(lab):
    def plan():
        job = current_job()
        job.state["plan"] = job.take("change", 30, job.state.get("plan"))
        if job.step("bill", lab.do, job.state["plan"]) != "stop":
            job.continue_as_new()

    reader = as_job(plan, serial="plan").bind()
    lab.queue.post(reader, "gold")
    for after_s in (0, 30, 30):
        lab.work(after_s)
    lab.id = lab.queue.post(reader, "stop")
    lab.finish()
    assert lab.did == ["gold", "gold", "gold", "stop"]


def test_fork_of_a_cancelled_reader_keeps_what_it_took_and_reads_on(lab):
    first = lab.queue.post(reader := as_job(two, serial="k").bind(), "a")
    lab.work()
    lab.queue.cancel(first)
    lab.id = lab.queue.fork(first)
    lab.work()
    assert (lab.queue.post(reader, "b"), lab.finish()) == (lab.id, ["a", "b"])


def test_fork_reads_on_when_the_reader_behind_it_is_cancelled(lab):
    first = lab.queue.post(reader := as_job(lambda: [*two(), current_job().take("third")], serial="k").bind(), "a")
    lab.work()
    lab.queue.cancel(first)
    lab.id = lab.queue.fork(first)
    lab.work()
    # As if the next post had come before the fork's first run.
    inbox.delete(lab.queue.store, inbox.inbox_id_of_key("k"))
    behind = lab.queue.post(reader, "b")
    lab.queue.rerun(lab.id, "second")
    lab.work()
    lab.queue.cancel(behind)
    lab.work()
    assert (lab.queue.post(reader, "c"), lab.finish()) == (lab.id, ["a", "b", "c"])


@pytest.mark.ci
@pytest.mark.parametrize("action", ["rerun", "fork"])
@pytest.mark.parametrize("step", ["open", "take 0", "use 1"])
def test_repair_keeps_the_taken_messages_in_their_order(lab, action, step):
    def job():
        current_job().step("open", int)
        taken = [current_job().step(f"use {n}", lab.do, current_job().take(f"take {n}", 60, "none")) for n in range(3)]
        return [len(taken), current_job().take("last")]

    lab.start(job)
    for message, after_s in (("a", 61), ("b", 0)):
        lab.queue.post(lab.id, message, id=message)
        lab.work()
        lab.work(after_s)
    if action == "fork":
        lab.queue.cancel(lab.id)
        lab.id = lab.queue.fork(lab.id, step)
    else:
        lab.queue.rerun(lab.id, step)
    lab.queue.post(lab.id, "c")
    assert (lab.finish(), lab.queue.job(lab.id).warnings) == ([3, "c"], ())
    assert lab.did[3:] == (["none", "b"] if step == "use 1" else ["a", "none", "b"])
    with pytest.raises(Conflict, match="name the step after it"):
        lab.queue.fork(lab.id, "take 2")


def test_rerun_warns_if_a_cancelled_take_may_overtake_a_kept_one(lab):
    async def job():
        await current_job().astep("open", int)
        with suppress(TimeoutError):
            await asyncio.wait_for(current_job().atake("hasty"), 60)
        return await atwo()

    lab.start(job)
    lab.work(61)
    lab.queue.post(lab.id, "a")
    lab.work()
    lab.queue.rerun(lab.id, "open")
    lab.work()
    lab.work(61)
    lab.queue.post(lab.id, "b")
    assert (lab.finish(), lab.queue.job(lab.id).warnings[0][:2]) == (["a", "b"], ("messages_reordered", "hasty"))


@pytest.mark.parametrize("function", [two, atwo])
def test_busy_job_ends_its_run_between_two_takes_when_its_node_stops(lab, monkeypatch, function):
    monkeypatch.setattr(inbox_waits, "node_signal", lambda: SimpleNamespace(seen=lambda _: True))
    lab.start(function)
    for value in "ab":
        lab.queue.post(lab.id, value)
    assert (lab.work() + lab.work(60), lab.finish()) == (["asleep", "completed"], ["a", "b"])


def test_take_beside_a_step_gets_its_message_when_its_node_stops(lab, monkeypatch):
    async def job():
        await current_job().atake("first")
        take = asyncio.create_task(current_job().atake("steer"))
        await asyncio.wait(
            [take, step := asyncio.create_task(current_job().astep("work", asyncio.sleep, 0))],
            return_when=asyncio.FIRST_COMPLETED,
        )
        await step
        return take.done() and take.result()

    monkeypatch.setattr(inbox_waits, "node_signal", lambda: SimpleNamespace(seen=lambda _: True))
    lab.start(job)
    for value in "ab":
        lab.queue.post(lab.id, value)
    assert lab.finish() == "b"


def test_batch_after_a_burst_wakes_at_its_count(lab, monkeypatch):
    def burst(_inbox):
        for value in range(40):  # more than a take reads ahead
            lab.queue.post(lab.id, value)
        return True

    def job():
        two()
        monkeypatch.setattr(inbox_waits, "node_signal", lambda: None)
        return current_job().take_many("batch", 40)

    monkeypatch.setattr(inbox_waits, "node_signal", lambda: SimpleNamespace(seen=lambda _: False))
    monkeypatch.setattr(inbox_waits.RunInbox, "has_spare_slot", burst)
    monkeypatch.setattr(RunState, "left_s", lambda _: 20)
    lab.id = lab.queue.post(lab.queue.push(as_job(job).bind()), "first")
    assert lab.work() == ["asleep"]
    lab.queue.post(lab.id, 40)
    assert lab.work() == ["completed"]


@pytest.mark.parametrize(
    ("function", "case"), [(atwo, ""), *((two, one) for one in ("", "full", "ready", "limit", "slow"))]
)
def test_job_in_a_conversation_waits_in_its_slot_unless_others_need_that(lab, monkeypatch, function, case):
    def seen(_timeout_s):
        if next(checks):  # the first is that of the take's start
            lab.queue.post(lab.id, "b")

    checks, pool = itertools.count(), PoolReport("p", (QueueShare("default"),), slots=2, capacity=2)
    view = lab.queue.store.sessions()[0]._replace(pools=(PoolView(pool, 1 + (case == "full")),))
    monkeypatch.setattr(lab.queue.store, "sessions", lambda: (view,))
    monkeypatch.setattr(inbox_waits, "node_signal", lambda: SimpleNamespace(seen=seen))
    monkeypatch.setattr(RunState, "left_s", lambda _: 20)
    lab.start(function, **{"limit": "key"} if case == "limit" else {})
    lab.clock.advance(2 * (case == "slow"))
    lab.queue.post(lab.id, "a")
    if case == "ready":
        lab.queue.push(as_job(lambda: None).bind(), priority=-10)
    assert lab.work() == ["asleep" if case else "completed"]


def test_messages_and_readers_are_encrypted_and_need_the_key(lab):
    pytest.importorskip("cryptography")
    queue = callboard.Queue(sealed(lab.queue.store, PayloadKeys(["k" * 32])), "memory://")
    reader = queue.post(bound := as_job(lambda text: text, serial="k").bind("secret"), "secret")
    assert "secret" not in repr(lab.queue.store.read_entries([InList(MAIL, inbox.inbox_id_in(reader))]))
    assert (queue.inbox(reader).messages, "encrypted" in lab.queue.inbox(reader).unreadable) == (["secret"], True)
    for to in (reader, bound, queue.push(bound)):
        with pytest.raises(UsageError, match="payload key"):
            lab.queue.post(to, 1)


@pytest.mark.parametrize("started_by", ["leader", "post"])
def test_each_reader_renews_the_payload_key_of_an_inbox_that_is_never_empty(lab, started_by):
    pytest.importorskip("cryptography")
    old, both, new = (
        callboard.Queue(sealed(lab.queue.store, PayloadKeys([key * 32 for key in keys])), "memory://")
        for keys in ("o", "no", "n")
    )
    both.cancel(reader := old.post(bound := as_job(two, serial="k").bind(), 1))
    if started_by == "post":
        both.post(bound, 2)
    else:
        assert check_inboxes(both.store, None, [inbox.inbox_id_in(reader)]) == (1, [])
    assert new.post(bound, 3) != reader


def test_inline_queue_runs_the_reader_and_a_replay_posts_nothing():
    with testing.inline() as queue:
        reader, lines = queue.post(as_job(two, serial="k").bind(), "a"), []
        callboard.Queue(unwritten(queue.store, Left(lines.append)), "memory://").post(reader, "replayed", id="m")
        assert (queue.result(queue.post(reader, "b"), 0), lines) == (["a", "b"], ["not posted: a message"])
