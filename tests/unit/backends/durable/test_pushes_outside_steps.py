"""A push, post or send between steps is made once. One that a replay repeats all the same is a warning."""

from __future__ import annotations

import asyncio
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

import pytest
from durablekit import as_job, open_lab

import callboard
from callboard import current_job, testing
from callboard.backends.durable import pushes_between_steps
from callboard.backends.durable.job_steps import steps_begun
from callboard.core.durable.history import load_history


@callboard.job(name="outside.mail")
def mail(order=1) -> None: ...


@callboard.job(name="outside.unique_mail", unique="outside:{order}")
def unique_mail(order: int = 1) -> None: ...


class Mail(callboard.Job):
    job_name = "outside.Mail"

    def handle(self) -> None: ...


@pytest.fixture
def lab():
    with open_lab() as opened:
        yield opened


def warnings(lab):
    return [(one.code, one.name) for one in lab.queue.job(lab.id).warnings]


def between_steps(push):
    def work():
        current_job().step("charge", int)
        push()
        current_job().sleep("wait", 60)

    return work


@callboard.job(name="outside.reader", serial="outside")
def reader() -> list:
    return [current_job().take("first", timeout=0), current_job().take("second", timeout=0)]


def mails(lab):
    return sorted(job.arguments.get("order", 1) for job in lab.queue.jobs(limit=1_000) if "ail" in job.name)


def in_thread(function):
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(function).result()


@dataclass
class Order:
    number: int
    tags: set[str]


@callboard.job(name="outside.typed_mail")
def typed_mail(what: Order, key: uuid.UUID) -> None: ...


PUSHES = {
    "function": (lambda _: mail.push(), 1),
    "later": (lambda _: mail.later(5), 1),
    "eta": (lambda _: mail.later(datetime.now(UTC) + timedelta(days=1)), 1),
    "headers": (lambda queue: queue.push(mail.bind(), headers={"trace": uuid.uuid4().hex}), 1),
    "class": (lambda queue: queue.push(Mail()), 1),
    "typed": (lambda _: typed_mail.push(Order(1, {"a", "b"}), uuid.UUID(int=7)), 1),
    "unique": (lambda _: unique_mail.push(), 1),
    "equal ones": (lambda _: [mail.push(), mail.push()], 2),
    "list": (lambda queue: queue.push_many([mail.bind(1), mail.bind(1), Mail()]), 3),
    "generator": (lambda queue: queue.push_many(mail.bind(n) for n in range(3)), 3),
    "ids": (lambda queue: queue.push_many((mail.bind() for _ in "ab"), ids=iter("ab")), 2),
    "workflow": (lambda queue: queue.push(callboard.chain(mail.bind(), mail.bind(callboard.result()))), 2),
    "apush": (lambda _: asyncio.run(mail.apush()), 1),
    "alater": (lambda queue: asyncio.run(queue.alater(5, mail.bind())), 1),
    "apush_many": (lambda queue: asyncio.run(queue.apush_many([mail.bind()])), 1),
    "thread": (lambda _: in_thread(mail.push), 1),
}


@pytest.mark.parametrize("how", PUSHES)
def test_a_push_between_steps_is_made_once_and_a_replay_gets_its_id(lab, how):
    push, count = PUSHES[how]
    assert lab.start(between_steps(lambda: lab.do(push(lab.queue))), strict=True) == ["asleep"]
    assert lab.work(60) == ["completed"]
    assert (len(mails(lab)), lab.did[1], warnings(lab)) == (count, lab.did[0], [])


@pytest.mark.parametrize(
    "post", [lambda queue: queue.post, lambda queue: lambda *args: asyncio.run(queue.apost(*args))]
)
def test_a_post_between_steps_is_made_once(lab, post):
    lab.start(between_steps(lambda: lab.do(post(lab.queue)(reader.bind(), "entry"))))
    assert lab.work(60) == ["completed"]
    assert [job.id for job in lab.queue.jobs(name="outside.reader")] == [lab.did[0]] == [lab.did[1]]
    assert lab.queue.result(lab.did[0], 0) == ["entry", None]


@pytest.mark.parametrize("how", ["send", "answer"])
def test_a_replay_of_a_send_gets_the_first_answer_although_its_receiver_has_ended(lab, how):
    lab.start(lambda: current_job().receive("go", question="Go?"))
    receiver, (approval,) = lab.id, lab.queue.approvals()
    send = {"send": lambda: lab.queue.send(receiver, "go"), "answer": lambda: lab.queue.answer(approval, "yes")}[how]
    lab.start(between_steps(lambda: lab.do(send())))
    assert (lab.queue.job(receiver).state, lab.work(60), lab.did) == ("completed", ["completed"], [True, True])


def test_a_push_with_an_id_is_not_repeated_once_that_job_is_pruned(lab):
    @as_job
    def welcome():
        lab.do("welcome")

    def sign_up():
        lab.queue.push(welcome.bind(), id="welcome")
        current_job().sleep("a month", 30 * 86_400)

    lab.start(sign_up)
    lab.work(29 * 86_400)
    lab.queue.store.prune_finished()
    assert lab.queue.store.job("welcome") is None
    assert (lab.work(86_400), lab.did) == (["completed"], ["welcome"])


def test_an_equal_push_at_another_place_is_not_swallowed(lab):
    due = {1}

    def remind():
        for week in (1, 2):
            if week in due:  # a replay no longer makes the first
                mail.push()
            current_job().sleep(f"week {week}", 60)

    lab.start(remind)
    due.symmetric_difference_update({1, 2})
    assert (lab.work(60), lab.work(60), mails(lab)) == (["asleep"], ["completed"], [1, 1])


def test_nor_is_it_where_another_task_awaits_the_waits(lab):
    due = {1}

    async def remind():
        for week in (1, 2):
            if week in due:
                await mail.apush()
            await asyncio.gather(current_job().asleep(f"week {week}", 60))

    lab.start(remind)
    due.symmetric_difference_update({1, 2})
    assert (lab.work(60), lab.work(60), mails(lab)) == (["asleep"], ["completed"], [1, 1])


@pytest.mark.parametrize("many", [False, True])
def test_a_replay_pushes_only_the_items_that_are_new(lab, many):
    orders = [1, 2]

    def push():
        lab.do(lab.queue.push_many(map(mail.bind, orders)) if many else [mail.push(order) for order in orders])

    lab.start(between_steps(push))
    orders[:] = [3, 2, 1]
    lab.work(60)
    assert (mails(lab), lab.did[1][:0:-1], warnings(lab)) == ([1, 2, 3], lab.did[0], [])


def test_a_change_after_the_push_does_not_make_it_another(lab):
    def push():
        mail.push(orders := [1])
        lab.queue.push_many([mail.bind(orders)])
        orders.clear()

    lab.start(between_steps(push))
    assert (lab.work(60), mails(lab)) == (["completed"], [[1], [1]])


def test_pushes_of_threads_are_made_once_in_whatever_order_they_run(lab):
    def handle(order):
        mail.push(order)
        current_job().step(f"charge {order}", int)
        mail.push(-order)

    def fan_out():
        with ThreadPoolExecutor(1) as pool:
            list(pool.map(handle, [2, 1] if lab.did else [1, 2]))
        lab.do("ran")
        current_job().sleep("wait", 60)

    lab.start(fan_out)
    assert (lab.work(60), mails(lab), warnings(lab)) == (["completed"], [-2, -1, 1, 2], [])


def test_a_push_in_a_task_beside_a_wait_is_made_once(lab):
    async def work():
        await asyncio.gather(current_job().asleep("wait", 60), mail.apush())

    lab.start(work)
    assert (lab.work(60), mails(lab), warnings(lab)) == (["completed"], [1], [])


def test_a_retry_repeats_only_the_pushes_that_no_step_follows(lab):
    def work():
        mail.push(1)
        current_job().step("charge", lab.do, "charge", 1)
        mail.push(2)
        lab.do("end", 1)

    assert (lab.start(work)[-1], mails(lab)) == ("completed", [1, 2, 2])


def test_a_plain_job_stores_nothing_and_its_retry_pushes_again(lab):
    def work():
        mail.push()
        lab.do(steps_begun(current_job()), 1)

    assert (lab.start(work)[-1], mails(lab), lab.did) == ("completed", [1, 1], [None, None])
    assert load_history(lab.queue.store, lab.id) == {}


def test_a_push_that_has_failed_is_tried_again(lab):
    def push():
        with suppress(callboard.NotFound):
            lab.do(lab.queue.post("late", "hello"))

    lab.start(between_steps(push))
    lab.queue.push(mail.bind(), id="late", delay=3600)
    assert (lab.work(60), lab.did) == (["completed"], ["late"])


def test_a_failed_hook_makes_its_own_pushes(lab):
    class Alerting(callboard.Job):
        job_name = "outside.Alerting"

        def handle(self):
            mail.push()
            current_job().step("charge", int)
            raise callboard.PermanentError("declined")

        def failed(self, _error):
            mail.push()

    lab.queue.push(Alerting())
    lab.work()
    assert mails(lab) == [1, 1]


@pytest.mark.parametrize("restart", ["fork", "rerun"])
def test_a_restart_repeats_only_the_pushes_behind_its_step(lab, restart):
    def work():
        mail.push(1)
        current_job().step("price", int)
        mail.push(2)
        current_job().step("charge", int)
        mail.push(3)
        current_job().step("ship", int)
        raise callboard.PermanentError("lost")

    lab.start(work)
    getattr(lab.queue, restart)(lab.id, "charge")
    lab.work()
    assert mails(lab) == [1, 2, 3, 3]


@pytest.mark.parametrize("ids", [["a"], ["a", "b", "c"]])
def test_push_many_in_a_job_still_refuses_another_number_of_ids(lab, ids):
    assert lab.start(lambda: lab.queue.push_many([mail.bind(), mail.bind()], ids=ids), max_attempts=1) == ["failed"]
    assert ("give one for each" in lab.queue.job(lab.id).error, mails(lab)) == (True, [])


@pytest.mark.ci
def test_the_records_of_many_pushes_take_several_entries(lab):
    lab.start(between_steps(lambda: lab.do(lab.queue.push_many(map(mail.bind, range(9_000)), delay=3600))))
    assert (lab.work(60), lab.did[1] == lab.did[0]) == (["completed"], True)


@pytest.mark.parametrize("many", [False, True])
def test_pushes_beyond_the_limit_are_repeated_with_a_warning(lab, monkeypatch, many):
    monkeypatch.setattr(pushes_between_steps, "RECORDS_MAX", 2)
    push = lab.queue.push_many if many else lambda jobs: list(map(lab.queue.push, jobs))
    lab.start(between_steps(lambda: push(map(mail.bind, (1, 2, 3)))))
    assert warnings(lab) == [("push_outside_step", "outside.mail")]
    assert (lab.work(60), mails(lab)) == (["completed"], [1, 2, 3, 3])


def in_finally():
    try:
        current_job().sleep("wait", 60)
    finally:
        mail.push()


def test_a_push_on_the_way_to_sleep_warns_and_is_made_again_at_the_end(lab):
    lab.start(in_finally, strict=True)
    assert warnings(lab) == [("push_outside_step", "outside.mail")]
    assert (lab.work(60), mails(lab)) == (["completed"], [1, 1])


def test_a_push_with_new_arguments_in_each_replay_warns_and_check_replay_reports_it(lab):
    lab.id = as_job(between_steps(lambda: mail.push(uuid.uuid4().hex))).push()
    with pytest.warns(
        UserWarning, match=r"'outside.mail' is pushed .* before 'wait' \(.*\.py:\d+\).* arguments differ"
    ):
        testing.drain(lab.queue, delayed=True, check_replay=True)
    assert warnings(lab) == [("push_outside_step", "outside.mail")]


SAFE = {
    "function": lambda _: mail.push(),
    "id": lambda queue: queue.push(mail.bind(uuid.uuid4().hex), id="mail"),
    "unique": lambda queue: queue.push(mail.bind(uuid.uuid4().hex), unique="mail", delay=86_400),
    "step": lambda _: current_job().step("mail", mail.push),
    "thread of a step": lambda _: current_job().step("mail", in_thread, mail.push),
    "nested": lambda _: current_job().step("mail", lambda: [mail.push(), current_job().step("inner", int)]),
    "child": lambda _: current_job().run("mail", mail.bind()),
}


@pytest.mark.parametrize("how", SAFE)
def test_a_push_that_is_not_repeated_is_neither_warned_of_nor_reported(lab, how):
    lab.id = as_job(between_steps(lambda: SAFE[how](lab.queue))).push()
    testing.drain(lab.queue, delayed=True, check_replay=True)
    assert (lab.queue.job(lab.id).state, warnings(lab), len(mails(lab))) == ("completed", [], 1)


RAISING = {
    "push": lambda queue, job: queue.push(job),
    "apush": lambda queue, job: asyncio.run(queue.apush(job)),
    "push_many": lambda queue, job: queue.push_many([mail.bind(2), job, mail.bind(3)]),
}


@pytest.mark.parametrize("how", RAISING)
def test_a_replay_gets_the_duplicate_although_the_key_is_free_by_then(lab, how):
    holder, caught = unique_mail.later(5), []

    def push():
        with pytest.raises(callboard.Duplicate, match="has its unique key") as raised:
            RAISING[how](lab.queue, unique_mail.using(on_duplicate="raise").bind())
        caught.append(raised.value.job_id)

    lab.id = as_job(between_steps(push)).push()
    testing.drain(lab.queue, delayed=True)
    assert (lab.queue.job(lab.id).state, caught) == ("completed", [holder] * 2)
    assert mails(lab) == ([1, 2, 3] if how == "push_many" else [1])


@pytest.mark.parametrize("is_first_call", [False, True])
@pytest.mark.parametrize("pushes_anew", [False, True])
def test_a_cancelled_id_is_refused_only_after_the_replay(lab, is_first_call, pushes_anew):
    def remind():
        lab.queue.push(mail.bind(uuid.uuid4().hex), id="reminder", delay=86_400)  # so no record fits a replay

    def work():
        if not is_first_call:
            current_job().step("charge", int)
        remind()
        current_job().step("call off", lambda: bool(lab.queue.cancel("reminder")))
        current_job().sleep("wait", 60)
        if pushes_anew:
            with pytest.raises(callboard.Conflict, match="cancelled"):
                remind()

    lab.id = as_job(work).push()
    testing.drain(lab.queue, delayed=True)
    assert lab.queue.job(lab.id).state == "completed"
