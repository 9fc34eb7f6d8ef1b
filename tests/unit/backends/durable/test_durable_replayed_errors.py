"""An error that is raised again from the store takes the same branch, or fails the job."""

from __future__ import annotations

import dataclasses
import re
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import httpx
import pydantic
import pytest
from durablekit import open_lab

import callboard
from callboard.backends.durable.error_encoding import encode_failure
from callboard.backends.durable.error_objects import NotStored
from callboard.backends.durable.step_failures import decode_failure
from callboard.core.codec import encode


def rebuilt(error):
    return decode_failure("step", encode_failure(error))


class Declined(Exception):
    """An error that carries any object."""

    def __init__(self, reason=None):
        super().__init__("declined")
        self.reason = reason


def test_subclass_named_like_its_base_keeps_exactly_its_own_bases():
    kinds = [type("Declined", (base, Declined), {"__module__": __name__}) for base in (KeyError, ValueError)]
    assert [type(rebuilt(kind("no"))) for kind in (*kinds, Declined)] == [*kinds, Declined]


@dataclasses.dataclass(frozen=True, slots=True)
class NoFunds:
    missing: object
    api_key: str | None = None


class Limit(pydantic.BaseModel):
    cents: int = pydantic.Field(gt=0)
    currency: str = "EUR"


class Pair(NamedTuple):
    left: int
    right: int


class Plain:
    def __init__(self):
        self.code = 7

    def is_final(self):
        return self.code == 7


SENTINEL, EMPTY = object(), NoFunds(0)


def matched(reason):
    match reason:
        case NoFunds(5) | Limit(cents=5) | httpx.Response(status_code=429) | (1, 2):
            return True
        case _:
            return False


def run(reason, branch, **options):
    """Return the branches that a job with one replay took, and the job."""

    def card():
        raise Declined(reason)

    def order():
        job = callboard.current_job()
        try:
            job.step("card", card)
        except Declined as error:
            way = "debit"
            with suppress(BaseException):
                way = "invoice" if branch(error.reason) else "debit"
            job.step(way, lab.do, way)
        job.sleep("nap", 5)

    with open_lab() as lab:
        lab.start(order, **options)
        lab.work(5)
        return lab.did, lab.queue.job(lab.id)


@pytest.mark.parametrize(
    ("reason", "branch"),
    [
        *((one, matched) for one in (NoFunds(5), Limit(cents=5), Pair(1, 2), httpx.Response(429))),
        *((one, lambda got, one=one: got is one) for one in (SENTINEL, EMPTY, NoFunds, KeyError, re.ASCII | re.DOTALL)),
        *(
            (one, lambda got, one=one: (type(got), got, str(got)) == (type(one), one, str(one)))
            for one in (NoFunds(NoFunds([NoFunds(Limit(cents=1))])), {1, 2}, {1: "a"}, Path("a"))
        ),
        (Limit(cents=5), lambda got: got.model_dump(exclude_unset=True) == {"cents": 5}),
        (Plain(), lambda got: type(got) is Plain and got.is_final()),
        (httpx.Response(429), lambda got: got and "429" in str(got) and not hasattr(got, "status")),
        (httpx.Headers({"Set-Cookie": "a"}), lambda got: "set-cookie" in got),
    ],
    ids=lambda one: type(one).__name__,
)
def test_replay_takes_the_same_branch(reason, branch):
    did, job = run(reason, branch, strict=True)
    assert (did, job.state) == (["invoice"], "completed"), job.error


@pytest.mark.parametrize(
    ("reason", "branch"),
    [
        (httpx.Response(429, json=1), lambda got: got.json()),
        ("x" * 20_000, len),
        ("x" * 20_000, lambda got: got > "a"),
        (NoFunds(5, "live"), lambda got: got.api_key == "live"),
        (httpx.Response(429, json=1), lambda got: got._content),
    ],
    ids=lambda one: type(one).__name__,
)
def test_use_of_what_was_not_stored_fails_the_job_although_it_is_caught(reason, branch):
    did, job = run(reason, branch)
    assert (did, job.state, "the error of step 'card'" in job.error) == (["invoice"], "failed", True)


def test_missing_text_is_a_warning_since_it_may_be_for_a_log():
    _, job = run("x" * 20_000, str)
    assert (job.state, [one.code for one in job.warnings]) == ("completed", ["error_incomplete"])


def test_validation_error_keeps_its_details():
    with pytest.raises(pydantic.ValidationError) as raised:
        Limit(cents=0, currency=1)
    again = rebuilt(raised.value)
    assert (again.errors(), str(again)) == (raised.value.errors(), str(raised.value))


@pytest.mark.parametrize("reason", [NoFunds(1, "hunter2"), httpx.Request("GET", "http://x/?k=hunter2")])
def test_secrets_are_stored_neither_as_fields_nor_as_text(reason):
    assert b"hunter2" not in encode_failure(Declined(reason))


@pytest.mark.parametrize(
    "stored",
    [
        ["class", "subprocess:Popen", {}],
        ["enum", "subprocess:Popen", "a"],
        ["object", "Response", {"status": 1}],
        ["object", "Popen", {}, {"classes": ["subprocess:Popen"], "constant": "", "record": []}],
        ["object", "f", {}, {"classes": ["builtins:builtin_function_or_method"], "constant": "os:getcwd"}],
    ],
)
def test_stored_names_give_no_callable_or_active_object(stored):
    error = decode_failure("a", encode([["builtins:Exception"], "", [], {"reason": stored}, None]))
    assert issubclass(type(error.reason), NotStored)
