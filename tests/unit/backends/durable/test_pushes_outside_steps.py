"""A push that a replay would repeat is a warning on the job, and `check_replay` reports it."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest
from durablekit import as_job, open_lab

import callboard
from callboard import current_job, testing


@callboard.job(name="outside.mail")
def mail(order: int = 1) -> None: ...


@callboard.job(name="outside.unique", unique="outside:{order}")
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


REPEATED = {
    "function": (lambda _: mail.push(), "outside.mail"),
    "later": (lambda _: mail.later(5), "outside.mail"),
    "class": (lambda queue: queue.push(Mail()), "outside.Mail"),
    "many": (lambda queue: queue.push_many(mail.bind(n) for n in range(3)), "outside.mail"),
    "workflow": (lambda queue: queue.push(callboard.chain(mail.bind(), mail.bind())), "outside.mail"),
    "async": (lambda _: asyncio.run(mail.apush()), "outside.mail"),
}
SAFE = {
    "id": lambda queue: queue.push(mail.bind(), id="mail"),
    "using": lambda _: mail.using(id="mail").push(),
    "class": lambda queue: queue.push(Mail(id="mail")),
    "unique": lambda queue: queue.push(mail.bind(), unique="mail"),
    "declared": lambda _: unique_mail.push(),
    "ids": lambda queue: queue.push_many([mail.bind()], ids=["mail"]),
    "many unique": lambda queue: queue.push_many([unique_mail.bind()]),
    "workflow": lambda queue: queue.push(callboard.chain(mail.bind(), mail.bind()), id="mails"),
    "step": lambda _: current_job().step("mail", mail.push),
    "thread of a step": lambda _: current_job().step("mail", push_in_thread),
    "nested": lambda _: current_job().step("mail", lambda: [mail.push(), current_job().step("inner", int)]),
    "child": lambda _: current_job().run("mail", mail.bind()),
    "compensation": lambda _: current_job().compensate("mail", mail.bind()),
}


def push_in_thread():
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(mail.push).result()


@pytest.mark.parametrize("strict", [False, True])
@pytest.mark.parametrize("how", REPEATED)
def test_a_push_between_steps_warns_once_and_is_still_repeated(lab, how, strict):
    push, name = REPEATED[how]
    assert lab.start(between_steps(lambda: lab.do(push(lab.queue))), strict=strict) == ["asleep"]
    assert warnings(lab) == [("push_outside_step", name)]
    assert lab.work(60) == ["completed"]
    assert len(lab.did) == 2
    (warning,) = lab.queue.job(lab.id).warnings
    assert "before 'wait'" in warning.message


@pytest.mark.parametrize("how", SAFE)
def test_a_push_that_is_not_repeated_is_neither_warned_of_nor_reported(lab, how):
    lab.id = as_job(between_steps(lambda: SAFE[how](lab.queue))).push()
    testing.drain(lab.queue, delayed=True, check_replay=True)
    assert (lab.queue.job(lab.id).state, warnings(lab)) == ("completed", [])


@pytest.mark.parametrize("has_steps", [False, True])
def test_a_push_that_no_step_or_wait_follows_is_fine(lab, has_steps):
    lab.id = as_job(lambda: [has_steps and current_job().step("charge", int), mail.push()]).push()
    testing.drain(lab.queue, check_replay=True)
    assert (lab.queue.job(lab.id).state, warnings(lab)) == ("completed", [])


def before_the_first_step():
    mail.push()
    current_job().step("charge", int)


def in_finally():
    try:
        current_job().sleep("wait", 60)
    finally:
        mail.push()


async def awaited():
    await mail.apush()
    await current_job().asleep("wait", 60)


@pytest.mark.parametrize("work", [before_the_first_step, in_finally, awaited])
def test_a_push_before_the_first_step_or_on_the_way_to_sleep_warns(lab, work):
    lab.start(work)
    assert warnings(lab) == [("push_outside_step", "outside.mail")]


@pytest.mark.parametrize("work", [between_steps(mail.push), before_the_first_step, awaited])
def test_check_replay_reports_a_repeated_push(lab, work):
    as_job(work).push()
    with pytest.warns(UserWarning, match=r"'outside.mail' is pushed outside a step, before '\w+' \(.*\.py:\d+\)"):
        testing.drain(lab.queue, delayed=True, check_replay=True)


def test_check_replay_accepts_a_push_that_the_program_guards(lab):
    as_job(between_steps(lambda: lab.did or lab.do(mail.push()))).push()
    testing.drain(lab.queue, delayed=True, check_replay=True).assert_no_failures()
    assert len(lab.did) == 1
