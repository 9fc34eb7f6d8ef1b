"""Celery's messages as jobs, and what the dashboard shows of them."""

from __future__ import annotations

import json
import pickle
from contextlib import closing

import pytest

from callboard.backends.clock import SystemClock
from callboard.backends.store.memory import MemoryStore
from callboard.core.body import read_body
from callboard.core.celery_broker.catalog import TaskOptions, job_of
from callboard.core.celery_broker.messages import Message, decode_message, message_of
from callboard.core.errors import CodecError
from callboard.core.monitoring.previews import MASK, MASKED
from callboard.reads.masks import Masks

LINK = {"task": "sign_in", "args": ["bob", "canary"], "kwargs": {}, "immutable": True}
CALL = [["ada", "canary"], {"token": "canary", "n": 1}, {"callbacks": [LINK]}]
NAMES = ("user", "password")


def stored(body, call=CALL):
    headers = {
        "task": "sign_in",
        "id": "t",
        "argsrepr": repr(tuple(call[0])),
        "kwargsrepr": repr(call[1]),
        "api_token": "canary",
        "retries": 2,
    }
    with closing(MemoryStore(clock=SystemClock())) as store:
        store.push([job_of("q", Message(body, "any", "binary", headers, {}), TaskOptions(positional=NAMES))])
        return store.job("t")


@pytest.mark.parametrize(
    "body",
    [
        json.dumps(CALL).encode(),
        pickle.dumps(CALL),
        b"[[1.10], {}, null]",
        b"[[NaN], {}, null]",
        b"[[1],{},null]",
        b"",
        b"[[%d], {}, null]" % 2**70,
        b"[" * 600 + b"]" * 599 + b", {}, null]",
        b"[" * 100_000,
        b"[[\xff",
        b"x" * 2**21,
    ],
    ids=lambda body: ascii(body[:20]),
)
def test_a_body_comes_back_byte_for_byte(body):
    assert message_of(stored(body)).body == body


@pytest.mark.parametrize("body", [json.dumps(CALL).encode(), pickle.dumps(CALL)], ids=["json", "pickle"])
def test_the_dashboard_shows_arguments_without_their_secrets(body):
    masked = Masks(MASKED, lambda _: NAMES).masked(stored(body)).body
    assert b"canary" not in masked
    shown = read_body(masked).arguments
    call = shown.get("preview", shown)
    assert (call["args"], call["kwargs"], shown["celery"]["retries"]) == (["ada", MASK], {"token": MASK, "n": 1}, 2)


def test_arguments_can_be_edited_but_not_the_rest_of_the_message():
    call = [["ada"], {}, None]
    job = stored(json.dumps(call).encode(), call)
    assert Masks(MASKED).mask_arguments(job, read_body(job.body).arguments) == {"celery"}
    assert decode_message({**read_body(job.body).arguments, "args": ["bob"]}).body == b'[["bob"], {}, null]'


@pytest.mark.parametrize(
    "celery",
    [
        None,
        {},
        {"headers": [], "properties": {}},
        {"headers": {"task": "t", "id": "t"}, "properties": {}},
        {"headers": {"task": "t", "id": "t"}, "properties": {}, "compressed_body": b"xx"},
    ],
)
def test_a_damaged_message_is_refused(celery):
    with pytest.raises(CodecError):
        decode_message({"celery": celery})
