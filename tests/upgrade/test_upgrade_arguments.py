"""Arguments that need conversion, between the last release and today's code: in jobs, steps and keys."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from uuid import UUID

import pytest
from old_version import LAST, from_history, lay_out

pytestmark = pytest.mark.slow

APP = """
import json, subprocess, sys
from dataclasses import dataclass
from decimal import Decimal
from enum import Enum
from uuid import UUID

import callboard


class Plan(Enum):
    PAID = "paid"


@dataclass
class Order:
    price: Decimal


def charge(price):
    with open("charges", "a") as file:
        print(repr(price), file=file)


@callboard.job(strict=True)
def subscribe(plan: Plan, price: Decimal):
    job = callboard.current_job()
    job.step(f"charge {plan}", charge, price)
    job.receive("go")
    return repr(price)


@callboard.job(unique="bill:{user}")
def bill(user: UUID, orders: list[Order]):
    return repr((user, orders))


@callboard.job(serial="account:{user}")
def count(user: UUID):
    state = callboard.current_job().state
    state["n"] = state.get("n", 0) + 1
    return state["n"]


queue = callboard.connect()
USER = UUID(int=10).hex


def work():
    node = "node --app shop --queue default:1 --executor thread --burst"
    subprocess.run([sys.executable, "-m", "callboard", *node.split()], check=True, stdout=sys.stderr)


def finish(job_id):
    work()
    return queue.result(job_id, timeout=0)
"""
USER = UUID(int=10)


@pytest.fixture
def versions(tmp_path):
    """Two functions, for the old and the new code, that evaluate an expression in the app."""
    if (files := from_history(LAST)) is None:
        pytest.skip("this clone lacks the last release")
    lay_out(tmp_path / "old", files)
    (tmp_path / "shop.py").write_text(APP)

    def version(**variables):
        def evaluate(expression):
            code = f"from shop import *; print(json.dumps({expression}, default=str))"
            done = subprocess.run(
                [sys.executable, "-c", code],
                cwd=tmp_path,
                env=os.environ | variables | {"CALLBOARD_STORE": f"sqlite:///{tmp_path}/jobs.db"},
                capture_output=True,
                text=True,
                check=False,
            )
            assert not done.returncode, done.stderr
            return json.loads(done.stdout.splitlines()[-1])

        return evaluate

    return version(PYTHONPATH=str(tmp_path / "old")), version()


def test_a_sleeping_job_goes_on_with_the_values_that_its_steps_had(versions, tmp_path):
    old, new = versions
    asleep, _ = old("[subscribe.push('paid', '19.99'), work()]")
    assert new(f"[queue.send({asleep!r}, 'go', 1), finish({asleep!r})]")[1] == "'19.99'"
    assert (tmp_path / "charges").read_text() == "'19.99'\n"


def test_a_job_that_is_pushed_now_may_sleep_on_one_version_and_wake_on_the_other(versions, tmp_path):
    old, new = versions
    asleep, _ = new("[subscribe.push('paid', '19.99'), work()]")
    assert old(f"[queue.send({asleep!r}, 'go', 1), finish({asleep!r})]")[1] == "Decimal('19.99')"
    assert (tmp_path / "charges").read_text() == "Decimal('19.99')\n"


def test_keys_stay_the_same_and_each_version_converts_the_others_push(versions):
    old, new = versions
    push, typed = "bill.push(USER, [{'price': '1.50'}])", f"({USER!r}, [Order(price=Decimal('1.50'))])"
    held = old(push)
    assert new(f"[{push}, finish({held!r})]") == [held, typed]
    assert old(f"finish({new(push)!r})") == typed  # the last release's pushes see only shared keys
    assert [version("finish(count.push(USER))") for version in (old, new, old)] == [1, 2, 3]
