"""G13: SIGTERM to every process ends the programs of jobs. Runs that fail of it cost nothing; others count."""

import os
import signal
from contextlib import suppress

import pytest
from clikit import Place
from kit import eventually, family

from callboard.core.registry import registry

pytestmark = pytest.mark.slow
WAIT_S = 60
APP = """
import asyncio, multiprocessing, os, pathlib, shlex, subprocess, time
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
import callboard
from callboard.backends.executors.stop_signal import has_sigterm


def record(line):
    with open("ledger", "a") as ledger:
        ledger.write(f"{line}\\n")


def command(name):
    return ["true"] if os.path.exists("deployed") else ["sh", "-c", "echo $$ >> programs; exec sleep 100", name]


def convert(name):
    try:
        subprocess.run(command(name), check=True)
    except subprocess.CalledProcessError:
        record(f"{name} failed")
        raise


async def aconvert(name):
    if await (await asyncio.create_subprocess_exec(*command(name))).wait():
        record(f"{name} failed")
        raise RuntimeError("no video")


def compute():
    if not os.path.exists("deployed"):
        with open("programs", "a") as programs:
            programs.write(f"{os.getpid()}\\n")
        time.sleep(100)


def job(function=None, **options):
    if function is None:
        return lambda function: job(function, **options)
    return callboard.job(name=function.__name__, **{"max_attempts": 1, **options})(function)


@job
def plain():
    convert("plain")


@job
async def awaiting():
    await aconvert("awaiting")


@job
def permanent():
    if subprocess.run(command("permanent")).returncode:
        record("permanent failed")
        raise callboard.PermanentError("no video")


@job
def pool():
    with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as processes:
        if error := processes.submit(compute).exception():
            record("pool failed")
            raise error


@job
def threads():
    with ThreadPoolExecutor() as helpers:
        helpers.submit(convert, "threads").result()


@job
def refund():
    record("refund")


@job
def saga():
    run = callboard.current_job()
    run.compensate("refund", refund.bind())
    run.step("charge", record, "charge")
    run.step("convert", convert, "saga")


@callboard.step(max_attempts=1)
def convert_once():
    convert("fallback")


@job
def fallback():
    run = callboard.current_job()
    try:
        run.step("outer", lambda: run.step("convert", convert_once))
    except Exception:
        record("handler")
        run.step("refund", record, "refund")
        raise
    finally:
        run.step("unlock", record, "unlock")


@job
async def async_steps():
    run = callboard.current_job()
    try:
        await asyncio.gather(run.astep("convert", aconvert, "async_steps"), run.astep("other", asyncio.sleep, 0))
    except Exception:
        await run.astep("refund", record, "refund")


def decline():
    record("declined")
    raise ValueError("declined")


@job
def own_saga():
    run = callboard.current_job()
    try:
        run.step("ship", decline)
    except ValueError:
        run.step("apologise", len, "")
        convert("own_saga")


@callboard.batched(size=1)
def convert_many(names):
    return [convert(name) for name in names]


@job
def batched():
    convert_many("batched")


@job(at_most_once=True)
def once():
    convert("once")


@job
def own_error():
    record("own_error runs")
    while not callboard.current_job().stopping:
        time.sleep(0.01)
    subprocess.run(["false"], check=True)


@job
def cleaned_up():
    status = subprocess.run(command("cleaned_up")).returncode
    time.sleep(1.5)
    subprocess.run(["true"])
    if status:
        raise callboard.PermanentError("no video")


@job
def shell():
    if os.system(shlex.join(command("shell"))):
        raise RuntimeError("no video")


def answer(name, error):
    record(name)
    while not (os.path.exists("answered") and has_sigterm()):  # on a busy machine, the signal's handler runs late
        time.sleep(0.01)
    raise error


@job
def bug():
    answer("bug", ValueError())


@job(max_attempts=3)
def declined():
    subprocess.run(["true"])
    answer("declined", callboard.PermanentError("declined"))


@job(max_attempts=3, permanent=LookupError)
async def named():
    await asyncio.to_thread(answer, "named", KeyError())


@job(max_attempts=3)
def later():
    answer("later", callboard.RetryLater(600))


@callboard.step(permanent=LookupError)
def look_up():
    answer("in_step", KeyError())


@job(max_attempts=3)
def in_step():
    run = callboard.current_job()
    run.compensate("refund", refund.bind())
    run.step("look up", look_up)


@job
def disconnected():
    answer("disconnected", ConnectionResetError())
"""
INTERRUPTED = [
    "plain",
    "awaiting",
    "permanent",
    "pool",
    "threads",
    "saga",
    "fallback",
    "async_steps",
    "own_saga",
    "batched",
    "cleaned_up",
]


def lines(path):
    return path.read_text().splitlines() if path.exists() else []


def terminate(pids):
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(int(pid), signal.SIGTERM)


@pytest.fixture(autouse=True)
def _no_other_jobs(monkeypatch):
    """`push_named` prefers this process's jobs, and other tests define some with the same names."""
    monkeypatch.setattr(registry, "_jobs", {})


@pytest.fixture
def place(tmp_path):
    place = Place(tmp_path)
    (tmp_path / "shop.py").write_text(APP)
    return place


@pytest.mark.parametrize("programs_first", [False, True])
@pytest.mark.parametrize("executor", ["process", "thread", "asyncio"])
def test_a_run_whose_program_got_sigterm_too_costs_no_attempt(place, tmp_path, executor, programs_first):
    ledger, programs = tmp_path / "ledger", tmp_path / "programs"
    flags = "--executor", executor, "--queue=default:13"
    names = INTERRUPTED if programs_first else [*INTERRUPTED, "shell"]  # that one waits only briefly for the signal
    with place.node(*flags) as node:
        ids = {name: place.client.push_named(name, {}) for name in names}
        once = place.client.push_named("once", {}, at_most_once=True)
        eventually(lambda: len(lines(programs)) == len(ids) + 1, WAIT_S, "the programs run")
        (tmp_path / "deployed").touch()
        pids = family(node.process.pid)
        if programs_first:
            terminate(lines(programs))
            eventually(lambda: "saga failed" in lines(ledger), WAIT_S, "a job has seen its program die")
        terminate(pids)
        node.wait()
    queue = place.client.queue
    assert {name: queue.job(one).state for name, one in ids.items()} == dict.fromkeys(ids, "ready")
    errors = {event["job"]: event["error"] for event in node.events if event["event"] == "job.interrupted"}
    assert errors.keys() == set(ids.values())
    assert all("CalledProcessError" in errors[ids[name]] for name in ("plain", "saga"))
    assert queue.job(once).error.startswith("Command ")
    with place.node(*flags):
        for job_id in ids.values():
            queue.result(job_id, timeout=WAIT_S)
    assert sorted(line for line in lines(ledger) if not line.endswith(" failed")) == ["charge", "declined", "unlock"]


@pytest.mark.parametrize("executor", ["process", "thread", "asyncio"])
@pytest.mark.parametrize("beside_program", [False, True])
def test_a_failure_that_sigterm_has_not_caused_counts(place, tmp_path, executor, beside_program):
    expected = {"named": "failed", "later": "delayed", "in_step": "failed", "disconnected": "ready"}
    if beside_program:  # in a shared process, an error that says nothing may be that program's doing
        expected |= {"plain": "ready", "declined": "failed", "bug": "failed" if executor == "process" else "ready"}
    else:
        expected |= {"bug": "failed"}
    with place.node("--executor", executor, "--queue=default:7") as node:
        ids = {name: place.client.push_named(name, {}) for name in expected}
        waiting = len(ids) - beside_program
        eventually(lambda: len(lines(tmp_path / "ledger")) == waiting, WAIT_S, "the jobs wait for their answers")
        eventually(lambda: len(lines(tmp_path / "programs")) == beside_program, WAIT_S, "the program runs")
        terminate(family(node.process.pid))
        node.wait_event("node.signal")
        (tmp_path / "answered").touch()
        node.wait()
    assert {name: place.client.queue.job(one).state for name, one in ids.items()} == expected


def test_a_failure_counts_if_the_jobs_process_got_no_sigterm(place, tmp_path):
    with place.node("--queue=default:2") as node:
        killed, own = (place.client.push_named(name, {}) for name in ("plain", "own_error"))
        terminate(eventually(lambda: lines(tmp_path / "programs"), WAIT_S, "the program runs"))
        node.wait_event("job.failed")
        eventually(lambda: "own_error runs" in lines(tmp_path / "ledger"), WAIT_S, "the other job runs")
        assert node.stop() == 0
    assert [place.client.queue.job(one).state for one in (killed, own)] == ["failed"] * 2
