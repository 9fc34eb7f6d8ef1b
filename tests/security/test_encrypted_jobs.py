"""S6: with a payload key the store can neither read jobs' data nor make any; a node of its own tells what it refuses.

That an encrypted store keeps every rule of a store is shown by tests/conformance, which runs on one.
"""

from __future__ import annotations

import secrets
import socket
import threading
from contextlib import ExitStack, closing
from dataclasses import replace
from uuid import uuid4

import pytest
from clikit import Place
from kit import eventually
from servers import shared

from callboard.backends.clock import SystemClock
from callboard.backends.store.encrypted import Encryptor, sealed
from callboard.backends.store.memory import MemoryStore
from callboard.client import Client
from callboard.config.stores import open_cluster, open_store
from callboard.connections import connect
from callboard.core.codec import SEALED, encode
from callboard.core.error_record import decode_error
from callboard.core.errors import CodecError, InvalidArgument, InvalidSchedule, JobFailed
from callboard.core.events import LEFT_OUT
from callboard.core.execution.result import decode_result
from callboard.core.messages import PushJobs
from callboard.core.records import JobState, NewJob, ScheduleRow
from callboard.core.scheduling.cron_reads import read_schedules
from callboard.core.scheduling.schedule import due
from callboard.core.scheduling.stored_cron import put_schedule, reseal_schedule
from callboard.core.storage.payload_keys import PayloadKeys

VARIABLE = "CALLBOARD_PAYLOAD_KEY"
APP = """
import callboard

@callboard.job(max_attempts=1)
def echo(text: str):
    return text

@callboard.job(max_attempts=1)
def fail(text: str):
    print("printed", text)
    raise ValueError(text)

@callboard.job(max_attempts=1)
def push_on(text: str):
    return echo.push(text)
"""
KEY, OTHER = "one payload key of 32 characters", "another payload key of 32 or more"


@pytest.fixture(params=["sqlite", "redis"])
def url(request, tmp_path):
    """A store of either kind."""
    if request.param == "sqlite":
        return f"sqlite:///{tmp_path}/callboard.db"
    return f"{shared.url('redis')}?name=sealed-{uuid4().hex}"


@pytest.mark.slow
def test_the_store_sees_nothing_and_can_make_nothing(url, tmp_path, monkeypatch):
    (tmp_path / "sealing.py").write_text(APP)
    secret = f"told {secrets.token_hex(16)}"
    with closing(open_store(url, SystemClock())) as bare:
        monkeypatch.setenv(VARIABLE, KEY)
        queue, place = connect(url), Place(tmp_path)
        with place.node(app="sealing", CALLBOARD_STORE=url, CALLBOARD_PAYLOAD_KEY=KEY):
            ids = {name: _push(queue.store, name, secret) for name in ("echo", "fail", "push_on")}
            assert queue.result(ids["echo"], timeout=20) == secret
            assert queue.result(queue.result(ids["push_on"], timeout=20), timeout=20) == secret, "children have the key"
            with pytest.raises(JobFailed, match=secret):
                queue.result(ids["fail"], timeout=20)
            for job_id in ids.values():
                row = bare.job(job_id)
                pieces = [piece for piece in (row.body, row.result, row.error) if piece]
                assert len(pieces) == 2
                assert all(piece.startswith(SEALED) and secret.encode() not in piece for piece in pieces)

            renamed = replace(sealed_job(_job("echo", secret)), name="fail")
            moved = replace(_job("echo", secret), body=bare.job(ids["echo"]).body)
            forged = _job("echo", "made without the key")
            bare.push([moved, forged, renamed])
            for job in (moved, renamed):
                eventually(lambda job=job: queue.store.job(job.id).state is JobState.FAILED, 20.0, "it is refused")
                assert decode_error(bare.job(job.id).error).kind == "Unsealed"
            assert "another name than 'fail'" in decode_error(bare.job(renamed.id).error).message
            eventually(lambda: [row.missing for row in Client(url).status().unknown] == ["not_sealed"], 20.0, "told")
            assert queue.store.job(forged.id).state is JobState.DELAYED
            assert queue.result(_push(queue.store, "echo", "on"), timeout=20) == "on", "the node works on"
    queue.store.close()


@pytest.mark.slow
@pytest.mark.parametrize("key", ["", OTHER])
def test_missing_key_is_reported_wherever_encrypted_data_appears(key, tmp_path, monkeypatch):
    url, lacking = f"sqlite:///{tmp_path}/callboard.db", {VARIABLE: key} if key else {}
    (tmp_path / "sealing.py").write_text(APP)
    place = Place(tmp_path)
    with closing(open_store(url, SystemClock())) as bare:
        store = sealed(bare, PayloadKeys([KEY]))
        with place.node(app="sealing", CALLBOARD_STORE=url, CALLBOARD_PAYLOAD_KEY=KEY):
            done, failed = (_push(store, name, "x") for name in ("echo", "fail"))
            for job_id, state in ((done, JobState.COMPLETED), (failed, JobState.FAILED)):
                eventually(lambda job_id=job_id, state=state: store.job(job_id).state is state, 20.0, "it ended")
        with place.node(app="sealing", CALLBOARD_STORE=url, **lacking) as node:
            waiting = _push(store, "echo", "x")
            assert node.wait_event("worker.no_key")["job"] == waiting
            assert node.wait_event("dispatcher.no_key")["name"] == "echo"
            assert "has the payload key" in place.ok("why", waiting, **lacking)
            assert "no node has its payload key" in place.ok("status", **lacking)
    for name, value in lacking.items():
        monkeypatch.setenv(name, value)
    queue = connect(url)
    with closing(queue.store):
        with pytest.raises(CodecError, match=f"encrypted.*{VARIABLE}"):
            queue.result(done, timeout=0)
        with pytest.raises(JobFailed, match=r"Unsealed: .*payload key"):
            queue.result(failed, timeout=0)
    listed = place.run("failed", "list", "--json", **lacking).json
    assert {row["id"]: row["error_kind"] for row in listed} == {failed: "Unsealed"}
    for command in (("failed", "show", failed), ("job", failed), ("job", waiting), ("job", done)):
        shown = place.ok(*command, **lacking)
        assert VARIABLE in shown
        assert "not a message of ours" not in shown
        assert "xc1cb1" not in shown


@pytest.mark.slow
def test_job_output_and_errors_are_encrypted_in_cluster_messages(url, tmp_path, monkeypatch):
    (tmp_path / "sealing.py").write_text(APP)
    monkeypatch.setenv(VARIABLE, KEY)
    monkeypatch.setattr(socket, "gethostname", lambda: "another-machine")
    output, secret = [], f"told {secrets.token_hex(16)}"
    with (
        Place(tmp_path).node("--log-level", "debug", app="sealing", CALLBOARD_STORE=url, CALLBOARD_PAYLOAD_KEY=KEY),
        closing(open_cluster(url, SystemClock())) as cluster,
        closing(cluster.subscribe(output.append)),
    ):
        client = Client(url)
        job = client.dispatcher.ask(PushJobs((_job("fail", secret),))).ids[0]
        eventually(lambda: client.store.job(job).state is JobState.FAILED, 20.0, "it failed")
        read = (kind := type(client.store._inner)).read_entries

        def tapped(*args, **options):
            """Record the raw entries too: on a server, nodes answer in those."""
            found = read(*args, **options)
            output.extend(entry.data for entries in found.entries for entry in entries)
            return found

        monkeypatch.setattr(kind, "read_entries", tapped)

        def reported() -> dict[str, dict]:
            return {event["event"]: event for event in client.events(job=job)}

        eventually(lambda: {"job.output", "job.failed"} <= reported().keys(), 20.0, "told")
        events = reported()
        assert events["job.output"]["line"] == f"printed {secret}"
        assert (events["job.failed"]["error"], secret in events["job.failed"]["traceback"]) == (secret, True)
        client.queue.close()
        client.close()
        monkeypatch.setenv(VARIABLE, OTHER)
        with Client(url) as client, closing(client.queue):
            assert {LEFT_OUT} == {reported()["job.output"]["line"], reported()["job.failed"]["error"]}
    assert len(output) > 5
    assert any(SEALED in one for one in output)
    assert not [one for one in output if secret.encode() in one]


def _job(name: str, text: str) -> NewJob:
    return NewJob(uuid4().hex, name, "default", encode({"a": {"text": text}}), max_attempts=1)


def sealed_job(job: NewJob) -> NewJob:
    """As it stands in a store."""
    return replace(job, body=Encryptor(PayloadKeys([KEY])).seal_body(job, "arguments", job.id))


def _push(store, name: str, text: str) -> str:
    job = _job(name, text)
    store.push([job])
    return job.id


def test_a_piece_opens_with_its_key_in_its_place_only():
    sealer = Encryptor(PayloadKeys([KEY]))
    piece = sealer.seal(b"data", "arguments", "a")
    assert sealer.open(piece, "arguments", "a") == b"data"
    assert piece != sealer.seal(b"data", "arguments", "a"), "equal data does not look equal"
    changed = piece[:-1] + bytes([piece[-1] ^ 1])
    damaged = [(data, "arguments", "a") for data in (changed, piece[:-20], piece[:10], b"data", b"")]
    for data, what, owner in ((piece, "arguments", "b"), (piece, "result", "a"), *damaged):
        with pytest.raises(CodecError):
            sealer.open(data, what, owner)
    with pytest.raises(CodecError, match="another payload key"):
        Encryptor(PayloadKeys([OTHER])).open(piece, "arguments", "a")


def test_arguments_are_of_a_job_of_one_name_and_versions_that_bind_none_work_beside():
    sealer, job = Encryptor(PayloadKeys([KEY])), NewJob("a", "keep", "q", b"\x81\xa1a\x80")
    piece = sealer.seal_body(job, "arguments", "a")
    assert sealer.open_body(piece, "keep", "arguments", "a") == job.body
    for other in (("delete", "arguments", "a"), ("keep", "arguments", "b"), ("keep", "schedule", "a")):
        with pytest.raises(CodecError):
            sealer.open_body(piece, *other)
    assert sealer.open(piece, "arguments", "a") == job.body, "as they do"
    assert sealer.open_body(sealer.seal(job.body, "arguments", "a"), "keep", "arguments", "a") == job.body
    assert piece == sealer.seal_body(job, "arguments", "a"), "an unchanged cron entry is not written again"


def test_keys_change_and_begin_without_a_stop():
    old, both, begun = (Encryptor(PayloadKeys.of(text)) for text in (OTHER, f"{KEY},{OTHER}", f"{KEY},plain"))
    assert both.open(old.seal(b"x", "result", "a"), "result", "a") == b"x"
    assert Encryptor(PayloadKeys([KEY])).open(both.seal(b"x", "result", "a"), "result", "a") == b"x"
    assert begun.open(b"x", "result", "a") == b"x"
    ready = Encryptor(PayloadKeys.of(f"plain,{KEY}"))
    assert ready.seal(b"x", "result", "a") == b"x", "nothing is sealed before everybody can open it"
    assert ready.open(begun.seal(b"x", "result", "a"), "result", "a") == b"x"


STEPS = {
    "a change": (OTHER, f"{OTHER},{KEY}", f"{KEY},{OTHER}", KEY),
    "a change in two steps": (OTHER, f"{KEY},{OTHER}", KEY),
    "a beginning": ("", f"plain,{KEY}", f"{KEY},plain", KEY),
    "a beginning in two steps": ("", f"{KEY},plain", KEY),
}


@pytest.mark.slow
@pytest.mark.parametrize("steps", STEPS.values(), ids=STEPS)
def test_while_keys_change_node_by_node_each_job_runs_at_its_first_attempt(steps, url, tmp_path):
    """One of two nodes, and the programs, are a step ahead of the other node."""
    (tmp_path / "sealing.py").write_text(APP)
    place = Place(tmp_path)
    with ExitStack() as nodes, closing(open_store(url, SystemClock())) as bare:

        def node(name: str, key: str):
            found = ExitStack()
            found.enter_context(
                place.node("--node-id", name, app="sealing", CALLBOARD_STORE=url, **({VARIABLE: key} if key else {}))
            )
            return nodes.enter_context(found)

        behind = node("behind", steps[0])
        for number, step in enumerate(steps[1:]):
            ahead = node(f"ahead-{number}", step)
            ids = [_push(sealed(bare, PayloadKeys.of(step)), "echo", "x") for _ in range(12)]
            eventually(lambda ids=ids: {row.state for row in bare.records(ids)} == {JobState.COMPLETED}, 30.0, "ran")
            assert {(row.attempts, row.losses) for row in bare.records(ids)} == {(1, 0)}
            behind.close()
            behind = ahead


class Program:
    """Pushes a job each few milliseconds, until it is stopped, and reads what each returned; its key may change."""

    def __init__(self, store, key: str) -> None:
        self.bare, self.key = store, key
        self.pushed: list[str] = []
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def _run(self) -> None:
        while not self._stopped.wait(0.02):
            self.pushed.append(_push(self.store, "echo", str(len(self.pushed))))

    @property
    def store(self):
        """As a program with this key has it."""
        return sealed(self.bare, PayloadKeys.of(self.key))

    def await_results(self, first: int) -> int:
        """Wait until those from the first one on, pushed by now, have returned what they should; the next one."""
        due = {job_id: str(number) for number, job_id in enumerate(self.pushed[first:], first)}

        def reported() -> bool:
            rows = self.store.records(due)
            assert JobState.FAILED not in {row.state for row in rows}
            return {row.id: row.result and decode_result(row.result) for row in rows} == due

        eventually(reported, 5.0, "the jobs of this step are done with it")
        return first + len(due)

    def close(self) -> None:
        """Push no more."""
        self._stopped.set()
        self._thread.join()


@pytest.mark.slow
@pytest.mark.parametrize("steps", [STEPS["a change"], STEPS["a beginning"]], ids=["a change", "a beginning"])
def test_keys_change_as_documented_while_jobs_arrive_all_the_time(steps, url, tmp_path, record_property):
    (tmp_path / "sealing.py").write_text(APP)
    place = Place(tmp_path)
    with ExitStack() as ending:

        def node(name: str, key: str) -> ExitStack:
            found = ending.enter_context(ExitStack())
            found.enter_context(
                place.node("--node-id", name, app="sealing", CALLBOARD_STORE=url, **({VARIABLE: key} if key else {}))
            )
            return found

        bare = ending.enter_context(closing(open_store(url, SystemClock())))
        nodes = [node(name, steps[0]) for name in "ab"]
        program = ending.enter_context(closing(Program(bare, steps[0])))
        next_one = 0
        for step in steps[1:]:
            for number, name in enumerate("ab"):
                nodes[number].close()
                nodes[number] = node(name, step)
                program.key = step  # between the two nodes
            next_one = program.await_results(next_one)
        program.close()
        program.await_results(next_one)
        rows = bare.records(program.pushed)
        assert {(row.state, row.attempts, row.losses) for row in rows} == {(JobState.COMPLETED, 1, 0)}
        waits_ms = [row.finished_ms - row.pushed_ms for row in rows]
        record_property("figures", f"{len(rows)} jobs while keys changed: the longest took {max(waits_ms)} ms")


@pytest.mark.parametrize("text", ["short", "plain", f"{KEY},{OTHER},{KEY}", f"{KEY}\x07"])
def test_invalid_key_is_refused_and_not_shown(text):
    with pytest.raises(InvalidArgument) as refused:
        PayloadKeys.of(text)
    assert KEY not in str(refused.value)
    assert KEY not in repr(PayloadKeys([KEY]))


def test_a_schedule_is_sealed_and_an_unchanged_one_keeps_its_last_tick():
    inner = MemoryStore(100, SystemClock())
    store = sealed(inner, PayloadKeys([KEY]))
    row = ScheduleRow("nightly", "0 3 * * *", "UTC", "skip", 60.0, _job("echo", "x"), 1_000)
    put_schedule(store, row)
    put_schedule(store, row._replace(last_tick_ms=5_000))
    assert read_schedules(store) == (row,)
    assert read_schedules(inner)[0].job.body.startswith(SEALED)
    (unread,) = read_schedules(sealed(inner, PayloadKeys([OTHER])))
    with pytest.raises(InvalidSchedule, match="another payload key"):  # so it does not fire, and its leader says so
        due(unread, 10**15)
    with pytest.raises(InvalidSchedule, match="no payload key"):  # its jobs could be opened by nobody
        due(read_schedules(inner)[0], 10**15)


@pytest.mark.parametrize(("before", "between"), [(OTHER, f"{KEY},{OTHER}"), ("", f"{KEY},plain")])
def test_a_schedule_that_is_added_again_while_keys_change_is_the_new_keys(url, before, between):
    row = ScheduleRow("nightly", "0 3 * * *", "UTC", "skip", 60.0, _job("echo", "x"), 1_000)
    with closing(open_store(url, SystemClock())) as inner:
        put_schedule(sealed(inner, PayloadKeys.of(before)), row)
        for _ in range(2):
            put_schedule(sealed(inner, PayloadKeys.of(between)), row._replace(last_tick_ms=5_000))
        assert read_schedules(sealed(inner, PayloadKeys([KEY]))) == (row,), "with its last tick: it is unchanged"
        changed = row._replace(cron="0 4 * * *", last_tick_ms=5_000)
        put_schedule(sealed(inner, PayloadKeys.of(between)), changed)
        assert read_schedules(sealed(inner, PayloadKeys([KEY]))) == (changed,)


def test_a_resealed_schedule_needs_only_the_new_key():
    inner = MemoryStore(100, SystemClock())
    row = ScheduleRow("nightly", "0 3 * * *", "UTC", "skip", 60.0, _job("echo", "x"), 1_000)
    put_schedule(sealed(inner, PayloadKeys([OTHER])), row)
    with pytest.raises(CodecError, match="another payload key"):
        reseal_schedule(sealed(inner, PayloadKeys([KEY])), "nightly")
    reseal_schedule(sealed(inner, PayloadKeys([KEY, OTHER])), "nightly")
    assert read_schedules(sealed(inner, PayloadKeys([KEY]))) == (row,)
