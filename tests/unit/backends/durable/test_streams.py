"""A stream as its readers see it, however the job is written and whatever happens to its writes."""

from __future__ import annotations

import asyncio
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from datetime import UTC, datetime

import pytest
from durablekit import as_job, open_lab

import callboard
from callboard import current_job
from callboard.backends.durable import run_state, stream_writer
from callboard.backends.durable.job_steps import steps_of_run
from callboard.core.codec import encode
from callboard.core.definitions.hooks import hooks
from callboard.core.durable import streams
from callboard.core.execution.run_entries import stream_id
from callboard.core.kv.kinds import DATA
from callboard.core.kv.values import Change, Drop, Put


@pytest.fixture
def lab(monkeypatch):
    monkeypatch.setattr(run_state, "_PAUSE_S", 0.001)
    monkeypatch.setattr(stream_writer, "_RETRY_S", 0.001)
    with open_lab() as opened:
        yield opened


def shown(lab, job_id=None):
    pieces = []
    with suppress(callboard.ResultTimeout):
        for piece in lab.queue.stream(job_id or lab.id, timeout=0):
            pieces = [one for one in pieces if one.step != piece.step] if piece.rollback else [*pieces, piece]
    return [piece.value for piece in pieces]


def emit_word(lab, word, fails=0):
    current_job().emit(word)
    return lab.do(word, fails)


def flush():
    steps = steps_of_run(current_job())
    steps.with_retries(steps.stream.flush)


def test_each_piece_is_shown_once_over_retries_fallbacks_and_sleeps(lab):
    def outer():
        current_job().step("inner", emit_word, lab, "inner")
        with ThreadPoolExecutor() as pool:
            pool.submit(emit_word, lab, "in a thread", 1).result()

    def work():
        job = current_job()
        job.step("outer", callboard.step(outer, retry_after=0))
        with suppress(ConnectionError):
            job.step("primary", emit_word, lab, "half", 9)
        job.step("once", job.emit, "once")
        job.emit("of the run")
        job.sleep("nap", 60)

    lab.start(work)
    assert shown(lab) == ["inner", "in a thread", "once", "of the run"]
    lab.finish()
    assert shown(lab) == ["inner", "in a thread", "once", "of the run"]


@pytest.mark.parametrize("then", ["returns", "waits", "is stopped"])
def test_a_cancelled_step_is_rolled_back_only_if_the_job_goes_on(lab, then):
    async def hang(begun):
        await current_job().aemit("half")
        begun.set()
        await asyncio.Event().wait()

    async def work():
        job, begun = current_job(), asyncio.Event()
        task = asyncio.create_task(job.astep("slow", hang, begun))
        await begun.wait()
        task.cancel()
        if then != "returns":
            await asyncio.wait([task])
            await (job.areceive("go") if then == "waits" else task)

    lab.start(work, max_attempts=1)
    assert shown(lab) == ["half"] * (then == "is stopped")


def test_a_run_that_emits_nothing_rolls_back_what_a_dead_one_left(lab):
    def die():
        current_job().emit("half")
        flush()
        raise SystemExit

    def work():
        job = current_job()
        job.step("done", emit_word, lab, "done")
        job.step("draft", die if job.attempt == 1 else str)

    assert lab.start(work, max_attempts=2) == ["retried", "completed"]
    assert shown(lab) == ["done"]


def test_a_step_is_not_done_before_its_pieces_are_stored(lab, monkeypatch):
    monkeypatch.setattr(stream_writer._flusher, "schedule", lambda _: None)

    def work():
        current_job().step("draft", emit_word, lab, "a")
        return shown(lab)

    lab.start(work)
    assert lab.finish() == ["a"]


@pytest.mark.parametrize("fault", ["no answer", "late copy", "lost writes"])
def test_the_stream_is_whole_after_a_fault_of_the_store(lab, monkeypatch, fault):
    apply_changes, first = lab.queue.store.apply_changes, []

    def faulty(changes, *args, **kwargs):
        if first or not any(topic.startswith("stream") for change in changes for topic in change.notify):
            return apply_changes(changes, *args, **kwargs)
        first.extend(changes)
        if fault == "no answer":
            apply_changes(changes)
        raise callboard.StoreUnavailable("away")

    def work():
        for number in range(4):
            current_job().emit(number)
            flush()
            if fault == "lost writes" and number == 1:
                apply_changes([Change([Drop(DATA, stream_id(lab.id) + end) for end in ("", " 0", " 1")])])
        apply_changes(first)

    monkeypatch.setattr(lab.queue.store, "apply_changes", faulty)
    assert lab.start(work) == ["completed"]
    assert shown(lab) == [0, 1, 2, 3]


def test_a_full_buffer_holds_up_the_job_and_a_full_stream_says_so(lab, monkeypatch):
    monkeypatch.setattr(stream_writer._flusher, "schedule", lambda _: None)

    def work():
        for number in range(300):
            current_job().emit(bytes(60_000))
            if number == 20:
                lab.did = shown(lab)
        return "went on"

    lab.start(work)
    *pieces, last = shown(lab)
    assert (len(lab.did), len(pieces), lab.finish()) == (18, 279, "went on")
    assert "limit of 16 MiB" in last["truncated"]


def test_values_arrive_as_they_were_emitted_or_are_refused(lab):
    now = datetime.now(UTC)

    def work():
        job, value = current_job(), {"at": now}
        for bad, error in (
            (object(), callboard.Unserialisable),
            ({1: 2}, callboard.Unserialisable),
            (bytes(70_000), callboard.PayloadTooLarge),
        ):
            with pytest.raises(error, match="what the job emitted"):
                job.emit(bad)
        for one in (value, None, b"\xff", ""):
            job.emit(one)
        value.clear()

    assert lab.start(work) == ["completed"]
    assert shown(lab) == [{"at": now}, None, b"\xff", ""]


def test_item_emitted_by_a_hook_after_the_job_is_kept(lab, monkeypatch):
    @contextmanager
    def hook(job):
        yield
        job.emit("bye")

    monkeypatch.setattr(stream_writer._flusher, "schedule", lambda _: None)
    monkeypatch.setattr(type(hooks), "around", property(lambda _: [hook]), raising=False)
    lab.start(lambda: None)
    assert shown(lab) == ["bye"]


def test_a_rerun_begins_a_new_stream(lab):
    job = as_job(lambda: current_job().step("say", emit_word, lab, len(lab.did)))
    flow_id = lab.queue.push(callboard.Workflow("talk").add("talk", job.bind()))
    lab.work()
    (member,) = lab.queue.jobs(name=job.job_name)
    (old,) = lab.queue.stream(member.id)
    lab.queue.rerun(flow_id, "talk")
    lab.work()
    assert shown(lab, member.id) == [1]
    with pytest.raises(callboard.StreamReset):
        next(lab.queue.stream(member.id, after=old.id))


def test_bad_positions_and_damaged_chunks_are_named(lab):
    lab.start(lambda: emit_word(lab, "a"))
    (piece,) = lab.queue.stream(lab.id)
    for after in (3, "3", "٣-0-00000000"):
        with pytest.raises(callboard.InvalidArgument, match="the id of a piece"):
            lab.queue.stream(lab.id, after=after)
    for after in ("7-0-00000000", piece.id.replace("0-0-", "0-5-"), piece.id.replace("0-0-", "1-0-")):
        with pytest.raises(callboard.StreamReset):
            next(lab.queue.stream(lab.id, after=after))
    for data in (b"junk", encode([0, 0, [7]]), encode([0, 0, [["step", b"junk"]]])):
        lab.queue.store.apply_changes([Change([Put(DATA, f"{stream_id(lab.id)} 0", data, lab.id)], owner=lab.id)])
        with pytest.raises(callboard.CodecError):
            next(lab.queue.stream(lab.id))


def test_the_head_forgets_steps_that_are_stored():
    head = streams.Head(open_steps=("done", "open", None))
    (chunk,) = streams.append(head, [streams.entry_of("new", 1)], (1, 1), lambda step: step == "done")
    assert chunk.head.open_steps == ("open", None, "new")


def test_async_readers_share_a_thread_and_outlast_an_outage_and_each_other(lab, monkeypatch):
    def work():
        job = current_job()
        job.step("before", job.emit, "a")
        job.emit(job.receive("go"))

    read_entries, threads = lab.queue.store.read_entries, []

    def faulty(*args, **kwargs):
        if threading.current_thread().name == "callboard-streams":
            threads.append(threading.current_thread())
            if len(threads) == 1:
                raise callboard.StoreUnavailable("away")
        return read_entries(*args, **kwargs)

    async def rest(reader):
        return [piece.value async for piece in reader]

    async def read():
        readers = [lab.queue.astream(lab.id) for _ in range(150)]
        assert {piece.value for piece in await asyncio.gather(*map(anext, readers))} == {"a"}
        gone, *tasks = [asyncio.create_task(rest(reader)) for reader in readers]
        await asyncio.to_thread(lab.send, "go")
        gone.cancel()
        await asyncio.to_thread(lab.work)
        return await asyncio.gather(*tasks)

    lab.start(work)
    monkeypatch.setattr(lab.queue.store, "read_entries", faulty)
    assert asyncio.run(read()) == [["go"]] * 149
    (thread,) = set(threads)
    thread.join(30)
    assert not thread.is_alive()


def test_a_step_answers_while_its_job_goes_on(lab):
    key, child = uuid.uuid4(), as_job(lambda: [1, 2])

    def work():
        job = current_job()
        for name, value in (("id", key), ("nothing", None), ("large", bytes(100_000))):
            job.step(name, lambda value=value: value)
        job.run("child", child.bind())
        job.wait_first("first", {"only": child.bind()})
        job.receive("go")

    lab.start(work)
    found = [lab.queue.result(lab.id, 0, step=name) for name in ("id", "nothing", "large", "child", "first")]
    assert found == [key, None, bytes(100_000), [1, 2], ("only", [1, 2])]
    assert asyncio.run(lab.queue.aresult(lab.id, step="id")) == key
    with pytest.raises(callboard.ResultTimeout, match="has not done step 'typo'"):
        lab.queue.result(lab.id, 0, step="typo")
    lab.send("go")
    lab.work()
    with pytest.raises(callboard.NotFound, match="its steps: 'id', 'nothing'"):
        lab.queue.result(lab.id, step="typo")


def test_the_wait_for_a_step_ends_with_a_failed_job_and_knows_workflows(lab):
    lab.start(lambda: current_job().step("pay", lab.do, "pay", 9), max_attempts=1)
    with pytest.raises(callboard.JobFailed, match="ConnectionError"):
        lab.queue.result(lab.id, step="pay")
    job = as_job(lambda: 7)
    flow_id = lab.queue.push(callboard.Workflow("w").add("a", job.bind()).add("b", callboard.event("go"), after="a"))
    with pytest.raises(callboard.ResultTimeout):
        lab.queue.result(flow_id, 0, step="a")
    lab.work()
    assert lab.queue.result(flow_id, 0, step="a") == 7
