"""push_many writes batches: of which jobs, with which ids, and that they are the jobs of single pushes."""

from __future__ import annotations

import asyncio
import functools
import re
from contextlib import nullcontext
from dataclasses import replace
from datetime import timedelta
from types import SimpleNamespace

import pytest

import callboard
from callboard import testing
from callboard.backends.store.encrypted import Encryptor
from callboard.core.definitions.hooks import hooks
from callboard.core.errors import InvalidArgument, PayloadTooLarge, Unserialisable
from callboard.core.leader.due import DUE_TOPIC
from callboard.core.records import NewBatch, PushReceipt
from callboard.core.storage.batches import JOB_BATCH_MAX_BYTES, PIECES_MAX_BYTES, SHARES_MAX_BYTES, ids_in, parts_in
from callboard.core.storage.ids import ids_from, split_id
from callboard.core.storage.key_lists import spec_of
from callboard.core.storage.payload_keys import PayloadKeys
from callboard.pushes import job_template
from callboard.pushes.batches import BATCH
from callboard.pushes.job_template import new_batch_ids, new_job_id, new_job_ids
from callboard.queue import template_of


@callboard.job
def packed(value: object = None, other: object = None) -> object:
    """Its arguments."""
    return [value, other]


@callboard.job
def packed_number(number: int, text: str = "") -> None:
    """Nothing."""


def passing_on(function):
    @functools.wraps(function)
    def inner(*args, **kwargs):
        return function(*args, **kwargs)

    return inner


@callboard.job
@passing_on
def packed_below(value: object) -> None:
    """It is called just as it was pushed."""


class PackedPath(callboard.Job):
    """Its field may be another than it was made with."""

    path: str

    def __post_init__(self):
        self.path = self.path.lower()

    def handle(self) -> None:
        """Nothing."""


class Store:
    """Keeps what it is given as it is."""

    characteristics = SimpleNamespace(name="kept")

    def __init__(self):
        self.pushes, self.notified, self.now_ms = [], [], 0

    def apply_changes(self, changes):
        """The index of tags, which is not looked at here."""

    def push(self, jobs):
        self.pushes.append(jobs)
        return PushReceipt(tuple(ids_in(jobs)), len(jobs), notified=False)

    def push_within(self, jobs, _connection):
        return self.push(jobs)

    def notify(self, topic):
        self.notified.append(topic)

    def store_now_ms(self):
        return self.now_ms

    @property
    def batches(self):
        return [
            [len(part.bodies) if isinstance(part, NewBatch) else 1 for part in parts_in(jobs)] for jobs in self.pushes
        ]

    @property
    def jobs(self):
        return [job for jobs in self.pushes for job in jobs]


class AheadStore(Store):
    def push_in_turn(self, batches):
        return map(self.push, batches)


@pytest.fixture(params=[Store, AheadStore])
def queue(request):
    return callboard.Queue(request.param(), "memory://kept")


def some(count):
    return [packed.bind(number) for number in range(count)]


def hooked(queue, jobs):
    callboard.around_push(lambda push: nullcontext(push.headers.update(trace="t")))
    try:
        return queue.push_many(jobs)
    finally:
        hooks.around_push.clear()


WAYS = {
    "list": lambda queue, jobs: queue.push_many(jobs),
    "generator": lambda queue, jobs: queue.push_many(iter(jobs)),
    "hooks": hooked,
    "transaction": lambda queue, jobs: queue.push_many(jobs, connection=object()),
    "asyncio": lambda queue, jobs: asyncio.run(queue.apush_many(jobs)),
    "options": lambda queue, jobs: queue.push_many(jobs, delay=1, expires=60, priority=3, tags=["t"], max_attempts=2),
}


@pytest.mark.ci
@pytest.mark.parametrize("way", WAYS)
def test_a_batch_is_one_pack_whose_ids_count_and_no_job_is_made_of_it(queue, way, monkeypatch):
    monkeypatch.delattr(NewBatch, "at")
    ids = WAYS[way](queue, some(2 * BATCH + 1))
    assert queue.store.batches == ([[BATCH], [BATCH], [1]] if way == "transaction" else [[BATCH, BATCH], [1]])
    assert ids == [*ids_from(ids[0], BATCH), *ids_from(ids[BATCH], BATCH), ids[-1]]
    (head, place), (other_head, other_place) = split_id(ids[0]), split_id(ids[BATCH])
    assert (place, other_place, split_id(ids[-1])) == (0, 0, None)
    assert head[13:] != other_head[13:]


def test_only_batches_that_are_one_pack_share_a_write_and_no_more_than_four(queue):
    queue.push_many([*some(5 * BATCH), packed_number.bind(1), *some(2 * BATCH + 1)])
    assert queue.store.batches == [[BATCH] * 4, [BATCH], [1, BATCH - 1], [BATCH, 2]]


def test_jobs_stay_in_their_order_and_each_pack_has_its_own_head(queue):
    large = packed.bind("x" * SHARES_MAX_BYTES)
    jobs = [*some(3), packed_number.bind(1), *some(2), large, large, *some(4), *[packed_number.bind(2)] * 2]
    ids = queue.push_many(jobs)
    assert queue.store.batches == [[3, 1, 2, 1, 1, 4, 2]]
    assert len({job_id[:28] for job_id in ids}) == 7
    assert [job_id[12] == "f" for job_id in ids] == [at not in (3, 6, 7) for at in range(len(jobs))]
    assert queue.store.jobs == [queue.prepare(job, {"id": job_id}) for job, job_id in zip(jobs, ids, strict=True)]


@pytest.mark.ci
@pytest.mark.parametrize(
    "options",
    [
        {"ids": ["a", "b", "c"]},
        {"ids": ids_from(new_batch_ids(1)[0], 3)},
        {"unique": "k"},
        {"tenant": "acme"},
        {"at_most_once": True},
    ],
    ids=["own", "counting", "unique", "tenant", "once"],
)
@pytest.mark.parametrize("hook", [False, True])
def test_unsuitable_jobs_are_not_batched(queue, options, hook, monkeypatch):
    monkeypatch.setattr(hooks, "around_push", [lambda _push: nullcontext()] if hook else [])
    ids = queue.push_many(some(3), **options)
    assert queue.store.batches == [[1, 1, 1]]
    assert ids == options["ids"] if "ids" in options else not any(map(split_id, ids))


def test_batch_due_soon_notifies_and_keeps_its_time(queue):
    queue.push_many(some(2), delay=60)
    assert queue.store.notified == []
    queue.push_many(some(2), delay=1)
    assert queue.store.notified == [DUE_TOPIC]

    def slowly():
        queue.store.now_ms += 4_000
        yield from some(2)

    now = testing.FakeClock().now()
    queue.store.now_ms = round(now.timestamp() * 1000)
    queue.push_many(slowly(), eta=now + timedelta(seconds=10))
    assert queue.store.batches[-1] == [2]
    assert [job.delay_s for job in queue.store.pushes[-1]] == [6.0, 6.0]


@pytest.mark.ci
@pytest.mark.parametrize("options", [{}, {"headers": {"a": "b"}, "tags": ["t"]}])
@pytest.mark.parametrize(
    "jobs",
    [
        lambda: [packed.bind() for _ in range(3)],
        lambda: [packed.bind(value=1, other="a"), packed.bind(2, "b"), packed.bind(other="c", value=3)],
        lambda: [packed.bind(1), packed.bind(2), packed.bind(other=3), packed.bind(4, 5), packed.bind()],
        lambda: [packed.bind(1), packed.bind(2), packed.bind((3, 4)), packed.bind({"k": [5]})],
        lambda: [packed_below.bind(value=1), packed_below.bind(value=2), packed_below.bind(3)],
        lambda: [PackedPath("a"), PackedPath("b"), PackedPath("C")],
    ],
)
def test_bodies_are_those_of_single_pushes(queue, jobs, options):
    queue.push_many(jobs(), **options)
    assert [replace(job, id="") for job in queue.store.jobs] == [
        replace(queue.prepare(job, options), id="") for job in jobs()
    ]


@pytest.mark.ci
@pytest.mark.parametrize(
    ("bad", "raised"),
    [
        (packed_number.bind("3", "c"), InvalidArgument),
        (packed_number.bind(1 << 70, "c"), Unserialisable),
        (packed_number.bind(3, "\udc80"), Unserialisable),
        (packed_number.bind(3, "c" * (1 << 20)), PayloadTooLarge),
    ],
    ids=["type", "number", "text", "size"],
)
@pytest.mark.parametrize("good", [1, 2])
def test_a_bad_job_behind_good_ones_is_refused(queue, good, bad, raised):
    with pytest.raises(raised):
        queue.push_many([*[packed_number.bind(1, "a")] * good, bad])
    assert queue.store.pushes == []


def test_a_right_type_under_another_name_is_refused(queue):
    with pytest.raises(InvalidArgument, match="text must be str"):
        queue.push_many(
            [packed_number.bind(1), packed_number.bind(2), replace(packed_number.bind(3), arguments={"text": 3})]
        )


def test_the_fullest_pack_has_room_for_its_seals():
    sealed = Encryptor(PayloadKeys(("k" * 32,))).seal(b"", "arguments", new_job_id())
    assert JOB_BATCH_MAX_BYTES + BATCH * len(sealed) <= PIECES_MAX_BYTES


def test_no_other_id_looks_like_one_of_a_pack():
    many = new_job_ids(500)
    assert many == sorted(many)
    ids = {*many, *(new_job_id() for _ in range(500))}
    assert len(ids) == 1_000
    assert all(re.fullmatch(r"[0-9a-f]{12}[0-9a-e][0-9a-f]{19}", job_id) for job_id in ids)


def test_jobs_of_a_pack_run_in_the_testing_kit():
    queue = testing.memory_queue()
    ids = queue.push_many(some(3))
    assert [run.id for run in testing.drain(queue).runs] == ids == ids_from(ids[0], 3)
    assert queue.results(ids, 0) == [[number, None] for number in range(3)]


def test_a_single_push_has_its_own_options_whatever_the_last_one_had(queue):
    tags = ["a"]
    pushes = [{}, {"priority": 1}, {"priority": 2}, {"priority": 2, "id": "x"}, {"priority": 2}, {}, {"tags": tags}]
    for options in pushes:
        queue.push(packed.bind(), **options)
    tags.append("b")
    queue.push(packed.bind(), tags=tags)
    jobs = queue.store.jobs
    assert [job.priority for job in jobs] == [0, 1, 2, 2, 2, 0, 0, 0]
    assert [job.id == "x" for job in jobs] == [at == 3 for at in range(8)]
    assert jobs[-1].body != jobs[-2].body


def test_pushes_with_changing_keys_reuse_a_bounded_number_of_templates(queue, monkeypatch):
    made = []
    monkeypatch.setattr("callboard.queue.pushes._TEMPLATES_MAX", 3)
    monkeypatch.setattr(
        "callboard.queue.pushes.template_of", lambda *of: made.append(of[1]["limit"]) or template_of(*of)
    )
    for key in "ababcdb":
        queue.push(packed.bind(), limit=key)
    assert "".join(made) == "abcdb"
    assert "".join(spec_of(job.key_spec).keys[0] for job in queue.store.jobs) == "ababcdb"


def test_single_pushes_reuse_their_packer_but_not_a_large_buffer(queue, monkeypatch):
    monkeypatch.setattr(job_template, "_spare_packers", spare := [])
    kept = []
    for value in (1, 2, "x" * SHARES_MAX_BYTES, 3):
        queue.push(packed.bind(value))
        kept.append(len(spare))
    assert kept == [1, 1, 0, 1]


def test_similar_jobs_are_not_encoded_one_by_one(queue, monkeypatch):
    encoded, encode_body = [], job_template.encode_body
    monkeypatch.setattr(job_template, "encode_body", lambda *given: encoded.append(given[1]) or encode_body(*given))
    queue.push_many(some(BATCH + 2))
    assert encoded == [{"value": 0}, {"value": BATCH}]


def test_arguments_are_in_the_order_of_the_function_however_they_are_given():
    for job in (packed.bind(1, 2), packed.bind(value=1, other=2), packed.bind(other=2, value=1)):
        assert list(job.arguments.items()) == [("value", 1), ("other", 2)]
    with pytest.raises(InvalidArgument, match="multiple values"):
        packed.bind(1, value=1, other=2)


@pytest.mark.parametrize(("good", "bad"), [({"max_attempts": 1}, {"max_attempts": True}), ({"id": "a"}, {"id": "a b"})])
def test_a_single_push_is_checked_whatever_the_last_one_had(queue, good, bad):
    queue.push(packed.bind(), **good)
    with pytest.raises(InvalidArgument):
        queue.push(packed.bind(), **bad)
