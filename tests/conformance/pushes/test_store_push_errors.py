"""Each store call of each kind of push fails in turn, before and after it takes effect. No error hides a stored job."""

from __future__ import annotations

import asyncio
import math
import threading
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from itertools import count, product

import pytest
from apikit import api_key, bearer, make_api  # noqa: F401 - fixtures
from asgikit import Http

import callboard
from callboard import PushOutcomeUnknown, StoreUnavailable, Unique, testing
from callboard.backends.store.refusals import push_unknown
from callboard.core.codec import decode
from callboard.core.definitions.hooks import hooks
from callboard.core.errors import WriteOutcomeUnknown
from callboard.core.ports import JobStore
from callboard.core.scheduling.debounce import waiting_in
from callboard.pushes import batches
from callboard.pushes.shared_writes import writes_of

NEVER_RAISE = {"notify", "close"}
OPERATIONS = [
    name
    for name in dir(JobStore)
    if not name.startswith("_") and callable(getattr(JobStore, name)) and name not in NEVER_RAISE
]
_numbers = count()


@callboard.job(name="outage.note")
def note(text: str = "") -> None: ...


def unused(prefix):
    return f"{prefix}-{next(_numbers)}"


class Outage:
    """A store that fails at one call, as its contract says. If the outage lasts, all later calls fail too."""

    def __init__(self, store, monkeypatch):
        self.calls, self._fails_at, self._takes_effect, self._lasts = 0, math.inf, False, False
        self._thread, self._lock = threading.local(), threading.Lock()
        for name in OPERATIONS:
            monkeypatch.setattr(store, name, self._failing(name, getattr(store, name)))
        if hasattr(store, "push_in_turn"):
            monkeypatch.setattr(store, "push_in_turn", lambda writes: map(store.push, writes))

    @contextmanager
    def at(self, call, *, takes_effect, lasts):
        self.calls, self._fails_at, self._takes_effect, self._lasts = 0, call, takes_effect, lasts
        try:
            yield
        finally:
            self._fails_at = math.inf

    def _failing(self, name, operation):
        def call(*arguments, **options):
            if getattr(self._thread, "is_in_store", False):
                return operation(*arguments, **options)
            with self._lock:
                self.calls = number = self.calls + 1
            if (number == self._fails_at and not self._takes_effect) or (number > self._fails_at and self._lasts):
                raise StoreUnavailable("the store is down")
            self._thread.is_in_store = True
            try:
                result = operation(*arguments, **options)
            finally:
                self._thread.is_in_store = False
            if number != self._fails_at:
                return result
            lost = WriteOutcomeUnknown("no reply came")
            raise push_unknown(lost.message, arguments[0], lost) if name == "push" else lost

        return call


def outcome_of(push):
    try:
        return push()
    except StoreUnavailable as error:
        return error


# A kind stores what it needs, and returns a function that pushes. That returns each caller's outcome by its jobs' text.


def single(*, earlier=None, **options):
    def kind(queue, _):
        given = {name: value() if callable(value) else value for name, value in options.items()}
        if earlier:
            queue.push(note.bind("earlier"), **given)
        return lambda: {"a": outcome_of(lambda: queue.push(note.bind("a"), **given))}

    return kind


def many(*, own_ids=False, repeats=False, **options):
    def kind(queue, _):
        ids = [unused("id") for _ in range(20)] if own_ids else None
        if repeats:
            queue.push(note.bind("earlier"), id=ids[1])
        return lambda: {
            "a": outcome_of(lambda: queue.push_many((note.bind("a") for _ in range(20)), ids=ids, **options))
        }

    return kind


def workflow(**options):
    def kind(queue, _):
        given = {name: value() if callable(value) else value for name, value in options.items()}
        flow = callboard.group([note.bind("a"), note.bind("a")])
        return lambda: {"a": outcome_of(lambda: queue.push(flow, **given))}

    return kind


def shared(*, own_ids, **options):
    def kind(queue, _):
        repeated = queue.push(note.bind("earlier"), id=unused("id"))
        ids = {"repeat": repeated} | {text: unused("id") if own_ids else None for text in "abc"}
        writes_of(queue.store)._busy_until_s = math.inf

        async def together():
            pushes = [queue.apush(note.bind(text), id=job_id, **options) for text, job_id in ids.items()]
            return dict(zip(ids, await asyncio.gather(*pushes, return_exceptions=True), strict=True))

        return lambda: asyncio.run(together())

    return kind


def with_hook(inner):
    def kind(queue, fixtures):
        @contextmanager
        def reads_afterwards(push):
            yield
            queue.job(push.ids[0])

        fixtures.getfixturevalue("monkeypatch").setattr(hooks, "around_push", [reads_afterwards])
        return inner(queue, fixtures)

    return kind


def by_http(queue, fixtures):
    http, headers = Http(fixtures.getfixturevalue("make_api")()), bearer(push=["*"]) | {"Idempotency-Key": unused("k")}

    def post():
        reply = http.post("/v1/jobs", json={"job": "outage.note", "args": {"text": queue.name}}, headers=headers)
        if reply.status_code != 503:
            assert reply.status_code == 201
            return reply.json()["id"]
        job_id = reply.json().get("id")
        return PushOutcomeUnknown("", (job_id,)) if job_id else StoreUnavailable()

    return lambda: {queue.name: post()}


def new_id():
    return unused("id")


def new_key(**options):
    return lambda: Unique(unused("key"), **options)


def tomorrow():
    return datetime.now(UTC) + timedelta(days=1)


KINDS = {
    "shared": shared(own_ids=False),
    "shared, own ids": shared(own_ids=True),
    "shared, tags": shared(own_ids=True, tags=["x"]),
    "plain": single(),
    "repeated id": single(id=new_id, earlier=True),
    "tags": single(tags=["x"]),
    "eta": single(eta=tomorrow),
    "unique": single(unique=new_key(), tags=["x"]),
    "duplicate": single(unique=new_key(), tags=["x"], earlier=True),
    "replacing": single(unique=new_key(replace=True), tags=["x"], earlier=True),
    "debounced": single(unique=new_key(debounce=60)),
    "workflow": workflow(tags=["x"]),
    "replacing workflow": workflow(unique=new_key(replace=True)),
    "many": many(),
    "many, tags": many(tags=["x"]),
    "many, eta": many(eta=tomorrow()),
    "many, a repeated id": many(own_ids=True, repeats=True),
    "hook": with_hook(single()),
    "many, hook": with_hook(many(own_ids=True)),
    "http": by_http,
}


def stored_ids(queue, text):
    jobs = [job for name in (queue.name, "default") for job in queue.jobs(queue=name, limit=1_000)]
    debounced = {decode(entry.data)[0] for entry in waiting_in(queue.store, [queue.name])}
    return debounced | {job.id for job in jobs if job.arguments.get("text") == text}


@pytest.mark.ci
@pytest.mark.parametrize("kind", KINDS)
def test_no_error_hides_a_stored_job(rig, kind, monkeypatch, request):
    monkeypatch.setattr(batches, "BATCH", 4)
    monkeypatch.setattr(batches, "AHEAD_MAX", 8)
    outage, errors = Outage(rig.store, monkeypatch), 0
    for takes_effect, lasts in product((False, True), repeat=2):
        for call in count(1):
            queue = callboard.Queue(rig.store, "", unused("queue"))
            with testing.as_default(queue):
                push = KINDS[kind](queue, request)
                with outage.at(call, takes_effect=takes_effect, lasts=lasts):
                    outcomes = push()
            has_failed = outage.calls >= call
            for text, outcome in outcomes.items():
                stored, when = stored_ids(queue, text), f"call {call}, {takes_effect=}, {lasts=}: {outcome!r}"
                if isinstance(outcome, PushOutcomeUnknown):
                    assert stored <= set(outcome.job_ids), when
                    assert len(set(outcome.job_ids)) == len(outcome.job_ids), when
                elif isinstance(outcome, Exception):
                    assert (type(outcome), stored) == (StoreUnavailable, set()), when
                else:
                    assert stored or text == "repeat" or kind in ("repeated id", "duplicate"), when
                errors += isinstance(outcome, Exception)
            if not has_failed:
                break
    assert errors >= 2
