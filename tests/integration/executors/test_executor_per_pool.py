"""One node whose pools have their own executors and hooks."""

import pytest
from clikit import Place
from kit import eventually

import callboard

APP = """
import os, pathlib, threading, time, callboard

loaded = []
callboard.on_child_start(lambda: loaded.append("all"))
callboard.on_child_start(queue=["api", "elsewhere"])(lambda: loaded.append("client"))
callboard.on_child_start(queue="modle")(lambda: loaded.append("misspelt"))

@callboard.on_child_start(queue="model")
def load():
    while os.path.exists("hangs"):
        time.sleep(0.01)
    if os.path.exists("raises"):
        raise OSError("no GPU")
    loaded.append("model")

@callboard.on_child_stop(queue="model")
def unload():
    with open("stopped", "a") as file:
        print(*loaded, file=file)

@callboard.job(name="where")
async def where():
    if "CALLBOARD_SLOT" in os.environ:
        return ["process", *loaded]
    return ["asyncio" if threading.current_thread() is threading.main_thread() else "thread", *loaded]

@callboard.job(name="overruns", timeout=0.2, max_attempts=1)
def overruns():
    try:
        time.sleep(600)
    except callboard.TimeLimitExceeded:
        raise callboard.PermanentError("stopped") from None
"""
FLAGS = (
    *("--queue=default:2", "--queue=model:4", "--queue=hooks=1,api=1:300"),
    *("--executor=model=thread", "--executor=api=asyncio"),
)
EXPECTED = {"default": ["process", "all"], "model": ["thread", "all", "model"], "api": ["asyncio", "all", "client"]}


@pytest.fixture
def place(tmp_path):
    made = Place(tmp_path)
    (tmp_path / "shop.py").write_text(APP)
    return made


def result_in(place, queue, name="where"):
    return place.client.queue.result(place.push(name, "--queue", queue), timeout=60)


@pytest.mark.ci
@pytest.mark.parametrize("method", ["auto", pytest.param("spawn", marks=pytest.mark.slow)])
def test_each_pool_has_its_executor_and_its_hooks(place, method):
    with place.node(*FLAGS, "--start-method", method, CALLBOARD_EXECUTOR="gpu=thread") as node:
        assert {queue: result_in(place, queue) for queue in EXPECTED} == EXPECTED
        assert node.wait_event("node.starting")["executors"]["hooks"] == "asyncio"
        assert "gpu=thread" in node.wait_event("node.executor_unused")["text"]
        assert "no queue 'modle' (did you mean 'model'?)" in node.wait_event("template.warning")["text"]
        assert node.stop() == 0
    assert (place.folder / "stopped").read_text() == "all model\n"


@pytest.mark.slow
def test_each_pool_stops_an_overrun_in_its_own_way(place):
    with place.node(*FLAGS):
        for queue in EXPECTED:
            with pytest.raises(callboard.JobFailed, match="stopped"):
                result_in(place, queue, "overruns")


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["raises", "hangs"])
def test_a_pool_that_can_t_start_holds_up_no_other(place, fault):
    (place.folder / fault).touch()
    with place.node(*FLAGS) as node:
        waiting = place.push("where", "--queue", "model")
        if fault == "raises":
            assert "no GPU" in node.wait_event("child.hook_failed")["error"]
        for queue in ("default", "api"):
            assert result_in(place, queue) == EXPECTED[queue]
        assert place.client.queue.job(waiting).state == "ready"
        (place.folder / fault).unlink()
        assert place.client.queue.result(waiting, timeout=60) == EXPECTED["model"]


def test_a_flag_for_an_unserved_queue_stops_the_start(place):
    done = place.run("node", "--app=shop", "--executor=model=thread")
    assert done.code == 2
    assert "--executor model=thread names a queue that this node does not serve" in done.err


@pytest.mark.slow
def test_run_calls_the_hooks_of_the_job_s_queue(place):
    assert place.run("run", "where", "--app=shop", "--json").json["result"][1:] == ["all"]
    assert place.run("run", "where", "--app=shop", "--json", "--queue=model").json["result"][1:] == ["all", "model"]


@pytest.mark.slow
def test_an_embedded_worker_has_pools_and_scales_one(place, monkeypatch):
    monkeypatch.chdir(place.folder)
    config = callboard.WorkerConfig(
        app=("shop",), concurrency=1, pools={"model": 10, "api": 100}, executors={"model": "thread", "api": "asyncio"}
    )
    with callboard.connect("sqlite:///callboard.db") as queue, callboard.Worker(queue, config) as worker:
        assert {name: result_in(place, name) for name in EXPECTED} == EXPECTED
        worker.set_concurrency(2)
        worker.set_concurrency(300, queue="api")
        eventually(lambda: worker.pool.stats().total_workers == 312, 20, "two pools have grown")
        with pytest.raises(callboard.InvalidArgument, match="does not serve"):
            worker.set_concurrency(1, queue="gpu")


@pytest.mark.parametrize("decorator", [callboard.on_child_start, callboard.on_child_stop])
def test_a_hook_s_queue_is_checked(decorator):
    with pytest.raises(callboard.InvalidArgument, match="write queue='model'"):
        decorator("model")
    for queue in ("", [], "a b", ["model", 3]):
        with pytest.raises(callboard.InvalidArgument, match="queue must be"):
            decorator(queue=queue)
