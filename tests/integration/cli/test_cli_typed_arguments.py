"""The commands convert or refuse an argument as a push does, with the job's code or without it."""

from __future__ import annotations

import pytest
from clikit import Place

import callboard

pytestmark = pytest.mark.slow

APP = """
from dataclasses import dataclass
from decimal import Decimal
from typing import Literal

import callboard


@dataclass
class Erasure:
    customer: int
    dry_run: bool = False


@callboard.job
def erase(request: Erasure): ...


@dataclass
class Payment:
    account: int
    amounts: list[Decimal]


@callboard.job(limit={"bank": "{payment.account}"})
def pay(payment: Payment, how: Literal["card", "cash"] = "card") -> str:
    return f"{payment.amounts[0]} {how}"


@callboard.job
def mail(to: list[str]): ...


@callboard.job
def show(price: Decimal, prices: list[Decimal], ratio: float, rest=None) -> str:
    callboard.current_job().step("show", str, price)
    return f"{price} {prices[0]!r} {prices[1]} {ratio} {rest!r}"
"""
LONG = "0.12345678901234567890123"
MISSPELT = 'request={"customer": 1, "dryrun": true}'


@pytest.fixture
def place(tmp_path):
    (tmp_path / "till.py").write_text(APP)
    return Place(tmp_path)


@pytest.mark.parametrize(("command", "flag"), [("push", "--arg"), ("push", "--arg-json"), ("run", "--arg-json")])
def test_an_unknown_member_is_refused(place, command, flag):
    done = place.run(command, "erase", "--app", "till", flag, MISSPELT)
    assert done.code
    assert "request.dryrun is unknown" in done.err


def test_without_the_code_no_digit_or_member_is_lost_either(place):
    numbers = ["price=19.90", f"prices=[{LONG}, 2.50]", f"ratio={LONG}", f"rest=[{LONG}]"]
    with place.node(app="till"):
        queue = place.client.queue
        shown = place.push("show", *(part for one in numbers for part in ("--arg-json", one)))
        assert queue.result(shown, timeout=60) == f"19.90 Decimal('{LONG}') 2.50 {float(LONG)} [{float(LONG)}]"
        payment = "--arg-json", 'payment={"account": 7, "amounts": [19.90]}'
        assert queue.result(place.push("pay", *payment, "--arg", "how=cash"), timeout=60) == "19.90 cash"
        with pytest.raises(callboard.JobFailed, match="how must be 'card' or 'cash'"):
            queue.result(place.push("pay", *payment, "--arg", "how=cahs"), timeout=60)
        assert "to must be list, not str" in place.run("push", "mail", "--arg-json", 'to="a@b"').err
        with pytest.raises(callboard.JobFailed, match=r"request\.dryrun is unknown"):
            queue.result(place.push("erase", "--arg", MISSPELT), timeout=60)
