"""After a timeout, no program of the stopped work meets its retry, and no later job meets a dead helper."""

from contextlib import contextmanager

import pytest
from clikit import Place
from executor_kit import alive, pids
from kit import eventually
from servers import shared

import callboard

pytestmark = [pytest.mark.slow, pytest.mark.linux]
APP = """
import asyncio, functools, os, pathlib, subprocess, threading, time, urllib.parse, callboard
from callboard.backends.system import process_start

def mine():
    return pathlib.Path(callboard.current_job().job_id)

def is_first():
    return not mine().exists() and not mine().touch()

def shell():
    return f"sleep 600 & echo $! > {mine()}; wait"

def old_one_runs():
    return process_start(int(mine().read_text())) != -1

def poll(process):
    while process.poll() is None:
        time.sleep(0.01)

def convert(how):
    if not is_first():
        return old_one_runs()
    if how == "run":
        subprocess.run(shell(), shell=True)
    elif how == "orphan":
        os.system(shell().removesuffix("; wait")), time.sleep(600)
    elif how == "thread":
        mine().write_text(str(os.getpid()))
        threading.Thread(target=time.sleep, args=[600]).start(), time.sleep(600)
    else:
        {"poll": poll, "communicate": subprocess.Popen.communicate}[how](subprocess.Popen(shell(), shell=True))

async def aconvert(how):
    if how == "to_thread":
        return await asyncio.to_thread(convert, "run")
    if not is_first():
        return old_one_runs()
    await (await asyncio.create_subprocess_shell(shell())).wait()

limited = callboard.step(timeout=2, retry_after=0, max_attempts=2)
callboard.job(convert, name="plain", timeout=2, retry_after=0)
callboard.job(aconvert, name="aplain", timeout=2, retry_after=0)
callboard.job(lambda: os.getpid(), name="pid")
callboard.job(lambda: time.sleep(600), name="nap", timeout=1, max_attempts=1)

@callboard.on_child_stop
def flush():
    time.sleep(0.5)  # a retry must wait for it
    pathlib.Path("flushed").touch()

@callboard.job(strict=True, max_attempts=1)
def stepped(how):
    return callboard.current_job().step("convert", limited(convert), how)

@callboard.job(strict=True, max_attempts=1)
async def astepped(how):
    return await callboard.current_job().astep("convert", limited(aconvert), how)

@functools.cache
def helper():
    process = subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1)
    threading.Thread(target=process.wait, daemon=True).start()
    return process

@limited
def ask(how):
    if how == "before_reply" and is_first():
        print("stale", file=helper().stdin)
        time.sleep(600)
    print(how, file=helper().stdin)
    reply = helper().stdout.readline().strip()
    if how == "after_reply" and is_first():
        time.sleep(600)
    return reply

@callboard.job(strict=True, max_attempts=1)
def echo(how):
    return callboard.current_job().step("ask", ask, how)

@functools.cache
def database():
    import pymysql
    url = urllib.parse.urlsplit(os.environ["SHOP_DATABASE"])
    return pymysql.connect(host=url.hostname, port=url.port, user=url.username,
                           password=urllib.parse.unquote(url.password or ""))

@limited
def select(how):
    cursor = database().cursor()
    cursor.execute("SELECT CONNECTION_ID()")
    if how != "quick" and is_first():
        time.sleep(600) if how == "idle" else cursor.execute("SELECT SLEEP(600)")
    return cursor.fetchone()[0]

@callboard.job(strict=True, max_attempts=1)
def query(how):
    return callboard.current_job().step("select", select, how)
"""


class Shop:
    """A node with that app."""

    def __init__(self, place, node, queue):
        self.place, self.node, self.queue = place, node, queue

    def push(self, name, how=None):
        return self.place.push(name, *(() if how is None else ("--arg", f"how={how}")))

    def run(self, name, how=None):
        return self.queue.result(self.push(name, how), timeout=100)


@contextmanager
def shop_with(folder, executor, slots=1, **env):
    place = Place(folder)
    (folder / "shop.py").write_text(APP)
    with (
        callboard.connect(f"sqlite:///{folder}/callboard.db") as queue,
        place.node("--executor", executor, "--queue", f"default:{slots}", "--session-ttl", "30", **env) as node,
    ):
        yield Shop(place, node, queue)


@pytest.mark.parametrize("executor", ["process", "thread", "asyncio"])
def test_retry_never_meets_the_old_program(tmp_path, executor):
    hows = ["run", "communicate", "poll", "orphan"] if executor == "process" else ["run", "communicate"]
    cases = [(name, how) for name in ("plain", "stepped") for how in hows]
    cases += [(name, how) for name in ("aplain", "astepped") for how in ("wait", "to_thread")]
    with shop_with(tmp_path, executor, 4) as shop:
        ids = {case: shop.push(*case) for case in cases}
        assert [case for case in cases if shop.queue.result(ids[case], timeout=100) is not False] == []
        assert [case for case in cases if shop.queue.job(ids[case]).warnings] == []
        assert "child.killed" not in [event["event"] for event in shop.node.events]


@pytest.mark.commit
def test_retry_waits_until_the_old_process_has_run_its_hooks_and_ended(tmp_path):
    with shop_with(tmp_path, "process", 2) as shop:
        assert shop.run("plain", "thread") is False
        assert (tmp_path / "flushed").exists()
        assert "thread" in shop.node.wait_event("job.left_behind")["left"]


def test_timeout_that_leaves_nothing_keeps_the_process(tmp_path):
    with shop_with(tmp_path, "process") as shop:
        before = shop.run("pid")
        with pytest.raises(callboard.JobFailed, match="timeout"):
            shop.run("nap")
        assert shop.run("pid") == before


@pytest.mark.parametrize("executor", ["process", "thread", "asyncio"])
def test_kept_helper_works_after_the_step_that_started_it_timed_out(tmp_path, executor):
    with shop_with(tmp_path, executor) as shop:
        assert [shop.run("echo", how) for how in ("after_reply", "next")] == ["after_reply", "next"]


def test_no_job_gets_the_reply_that_a_stopped_step_left_unread(tmp_path):
    hows = ["first", "before_reply", "next"]
    with shop_with(tmp_path, "process") as shop:
        assert [shop.run("echo", how) for how in hows] == hows


@pytest.mark.parametrize("name", ["plain", "stepped"])
def test_program_left_in_a_shared_process_is_a_warning_and_ends_with_it(tmp_path, name):
    with shop_with(tmp_path, "thread") as shop:
        shop.queue.result(job_id := shop.push(name, "poll"), timeout=100)
        assert [warning.code for warning in shop.queue.job(job_id).warnings] == ["left_running"]
        eventually(lambda: not alive(pids(tmp_path / job_id)[0]), 60, "the program's end")


@pytest.mark.parametrize("executor", ["process", "thread"])
def test_only_a_busy_connection_is_killed_and_its_process_is_replaced(tmp_path, executor):
    with shared.database("mariadb", str) as url, shop_with(tmp_path, executor, SHOP_DATABASE=url) as shop:
        first, idle, busy, last = (shop.run("query", how) for how in ("quick", "idle", "busy", "quick"))
    assert first == idle != busy == last
