"""Which failures stay stored: those that tasks have collected, and those whose class a deploy has changed."""

import asyncio
import sys
from types import ModuleType

import pytest
from durablekit import open_lab

import callboard
from callboard import current_job


@pytest.fixture
def lab():
    with open_lab() as opened:
        yield opened


async def upload_all(function, prefix=""):
    gate = asyncio.Semaphore(2)

    async def one(part):
        async with gate:
            await current_job().astep(prefix + part, function, prefix + part, int(prefix + part == "a"))

    return any(await asyncio.gather(*map(one, "abcde"), return_exceptions=True))


@pytest.mark.parametrize("has_options", [False, True])
def test_failure_is_retried_although_other_tasks_went_on(lab, has_options):
    async def export():
        if await upload_all(callboard.step(lab.do, max_attempts=1) if has_options else lab.do):
            raise RuntimeError("parts failed")

    assert (lab.start(export), "".join(sorted(lab.did))) == (["retried", "completed"], "aabcde")


@pytest.mark.parametrize("in_tasks", [False, True])
def test_collected_failure_stays_once_the_job_took_a_fallback(lab, in_tasks):
    async def export():
        if await upload_all(lab.do):
            await (upload_all(lab.do, "mirror ") if in_tasks else current_job().astep("mail", lab.do, "mail"))
        lab.do("report", 1)

    assert (lab.start(export), lab.did.count("a")) == (["retried", "completed"], 1)


@pytest.mark.parametrize("depth", [0, 1])
def test_failure_stays_if_its_task_or_one_above_took_a_fallback(lab, depth):
    async def pay(level):
        try:
            await (asyncio.create_task(pay(level - 1)) if level else current_job().astep("card", lab.do, "card", 1))
        except ConnectionError:
            if level < depth:
                raise
            await current_job().astep("invoice", lab.do, "invoice")

    async def order():
        await asyncio.create_task(pay(depth))
        lab.do("report", 1)

    assert (lab.start(order), lab.did.count("card")) == (["retried", "completed"], 1)


class Shop:
    """A job that takes a fallback for an error of the module `shop_errors`, and sleeps."""

    def __init__(self, lab, monkeypatch):
        self.lab, self.module = lab, ModuleType("shop_errors")
        monkeypatch.setitem(sys.modules, "shop_errors", self.module)
        self.declined = self.caught = self.module.Declined = type("Declined", (Exception,), {})
        self.declined.__module__ = "shop_errors"

    def card(self):
        self.lab.do("card")
        raise self.declined

    def pay(self):
        try:
            current_job().step("card", self.card)
        except self.caught:
            current_job().step("invoice", self.lab.do, "invoice")
        finally:
            current_job().step("unlock", str)
        current_job().sleep("nap", 5)

    def start_and_move_class(self, **options):
        self.lab.start(lambda: self.pay(), **options)  # noqa: PLW0108 - a job is no method
        self.declined.__module__ = "elsewhere"


@pytest.fixture
def shop(lab, monkeypatch):
    return Shop(lab, monkeypatch)


@pytest.mark.parametrize("is_module_gone", [False, True])
def test_job_is_refused_until_a_moved_class_has_its_old_name_too(lab, shop, is_module_gone):
    shop.start_and_move_class()
    del shop.module.Declined
    if is_module_gone:
        del sys.modules["shop_errors"]
    assert lab.work(5) == ["failed"]
    assert "failed with shop_errors.Declined in an earlier run" in lab.queue.job(lab.id).error
    sys.modules["shop_errors"], shop.module.Declined = shop.module, shop.declined
    lab.queue.failed.retry(lab.id)
    assert (lab.work(), lab.did) == (["completed"], ["card", "invoice"])


def test_class_that_only_the_step_imports_is_no_refusal(lab, shop):
    shop.caught = Exception
    shop.start_and_move_class(strict=True)
    del sys.modules["shop_errors"]
    assert (lab.work(5), lab.queue.job(lab.id).warnings) == (["completed"], ())


def test_lost_class_is_refused_although_a_wider_clause_catches_it(lab, shop):
    shop.caught = Exception
    shop.start_and_move_class()
    del shop.module.Declined
    assert (lab.work(5), "that class is gone" in lab.queue.job(lab.id).error) == (["failed"], True)
