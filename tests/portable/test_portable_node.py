"""`callboard node` and `Worker`: limits, cancel, output, stops and deaths, with each executor."""

from __future__ import annotations

import sys

import pytest
from laptop import EXECUTORS, WAIT_S, WINDOWS, eventually, laptop, roll  # noqa: F401 - fixtures

import callboard

each_executor = pytest.mark.parametrize("executor", EXECUTORS)


def failure(queue, job):
    with pytest.raises(callboard.JobFailed) as caught:
        queue.result(job, timeout=WAIT_S)
    return str(caught.value)


@pytest.mark.slow
@each_executor
def test_jobs_end_as_they_do_everywhere(laptop, executor):
    node, queue = laptop.node(f"--executor {executor}"), laptop.queue()
    assert queue.result(laptop.push("add", a=1, b=2), timeout=WAIT_S) == 3
    assert queue.result(laptop.push("add_later", a=2, b=3), timeout=WAIT_S) == 5
    assert queue.result(laptop.push("use_the_store"), timeout=WAIT_S) == [(1 << 20) + 1, False], "through its node"
    about = queue.result(laptop.push("about"), timeout=WAIT_S)
    assert about["prefix"] == sys.prefix, "the same virtual environment"
    assert about["colour"] == "blue", "what on_node_start has set up"
    assert "no such order" in failure(queue, laptop.push("boom"))
    queue.result(laptop.push("speak"), timeout=WAIT_S)
    node.says("from a program")
    assert {event["line"] for event in node.events("job.output")} == {"grüß dich, 世界", "from a program"}
    assert "exit status 3" in failure(queue, laptop.push("die"))
    assert queue.result(laptop.push("add", a=3, b=4), timeout=WAIT_S) == 7


@pytest.mark.slow
@each_executor
def test_time_limits_and_cancel(laptop, executor):
    laptop.node(f"--executor {executor}")
    queue = laptop.queue()
    assert "timeout" in failure(queue, laptop.push("sleep_too_long")).lower()
    assert (laptop.folder / "cleaned up").exists(), "it was told, not killed"
    assert "timeout" in failure(queue, laptop.push("compute_too_long")).lower()
    job = laptop.push("wait_for", name="never")
    eventually((laptop.folder / "never.begun").exists, "it runs")
    laptop.run("callboard cancel", job)
    eventually(lambda: queue.job(job).state == "cancelled", "it is cancelled")


@pytest.mark.slow
@each_executor
def test_ctrl_c_lets_jobs_end(laptop, executor):
    node, queue = laptop.node(f"--executor {executor}"), laptop.queue()
    waits, saves = laptop.push("wait_for", name="go"), laptop.push("until_stop")
    eventually(lambda: (laptop.folder / "go.begun").exists() and (laptop.folder / "begun").exists(), "both run")
    node.ctrl_c()
    assert queue.result(saves, timeout=WAIT_S) == "saved"
    (laptop.folder / "go").touch()
    assert node.wait() == 0
    assert queue.result(waits, timeout=WAIT_S) == "go"
    assert (laptop.folder / "go.begun").read_text() == "x"


@pytest.mark.slow
@each_executor
def test_a_killed_node_leaves_no_process_and_its_job_runs_again_at_once(laptop, roll, executor):
    options = f"--executor {executor} --node-id one --session-ttl 600 --lease-ttl 300"  # nobody may wait for these
    node, queue = laptop.node(options, ROLL_PORT=str(roll.port)), laptop.queue()
    job = laptop.push("start_programs", port=roll.port)
    roll.wait_for(2 + (2 if executor == "process" else 1))
    eventually((laptop.folder / "begun").exists, "it holds the GIL")
    node.kill()
    roll.all_end()
    laptop.node(options)
    assert queue.result(job, timeout=WAIT_S) == "again"


@pytest.mark.slow
def test_a_job_that_takes_too_much_memory_fails_and_says_so(laptop):
    laptop.node("--child-memory-max-mb 300")
    queue = laptop.queue()
    assert "memory" in failure(queue, laptop.push("grow")).lower()
    assert queue.result(laptop.push("add", a=1, b=1), timeout=WAIT_S) == 2


@pytest.mark.skipif(sys.platform == "linux", reason="children are forks of the app as it was")
def test_an_app_that_is_being_edited_is_named_and_jobs_wait_for_it(laptop):
    node, queue = laptop.node("--executor thread"), laptop.queue()
    first = queue.result(laptop.push("about"), timeout=WAIT_S)
    laptop.run("callboard pause default")
    dies, app = laptop.push("die"), (laptop.folder / "jobs.py").read_text(encoding="utf-8")
    laptop.write("jobs.py", app + "def half(")
    laptop.run("callboard resume default")
    failure(queue, dies)
    node.says("child.import_failed")
    assert "SyntaxError" in node.events("child.import_failed")[0]["reason"]
    laptop.write("jobs.py", app)
    assert queue.result(laptop.push("about"), timeout=WAIT_S)["pid"] != first["pid"]


@pytest.mark.slow
def test_an_app_that_cannot_be_imported_is_one_line(laptop):
    laptop.write("broken.py", "import no_such_package\n")
    output = laptop.run("callboard node --app broken --log-format off", code=2)
    assert "No module named 'no_such_package'" in output
    assert "broken.py:1" in output


WORKER = """
import time
import callboard
from jobs import add

if __name__ == "__main__":
    queue = callboard.connect("sqlite:///callboard.db")
    try:
        with callboard.Worker(queue, callboard.WorkerConfig(concurrency=1, executor="EXECUTOR")) as worker:
            print("sum", queue.result(queue.push(add.bind(20, 22)), 60), flush=True)
            for _ in range(6_000):  # a signal that comes just before a sleep does not end it
                time.sleep(0.1)
    except KeyboardInterrupt:
        print("stopped")
"""


@pytest.mark.slow
@each_executor
def test_a_worker_ends_with_its_program(laptop, roll, executor):
    laptop.write("program.py", WORKER.replace("EXECUTOR", executor))
    program = laptop.start("python program.py", ROLL_PORT=str(roll.port))
    program.says("sum 42")
    roll.wait_for(1)
    if executor == "process":
        program.kill()
    else:
        program.ctrl_c()
        assert program.wait() == 0
        assert program.text.endswith("stopped\n")
    roll.all_end()


@pytest.mark.slow
def test_reload_serves_what_was_saved_and_lets_jobs_end(laptop):
    node, queue = laptop.node("--reload --executor thread"), laptop.queue()
    saves = laptop.push("until_stop")
    eventually((laptop.folder / "begun").exists, "it runs")
    laptop.write("jobs.py", (laptop.folder / "jobs.py").read_text(encoding="utf-8").replace("a + b\n", "a * b\n"))
    assert queue.result(saves, timeout=WAIT_S) == "saved"
    node.says("heartbeat.session_opened", times=2)
    assert queue.result(laptop.push("add", a=3, b=4), timeout=WAIT_S) == 12
    node.ctrl_c()
    assert node.wait() == 0
    assert len(node.events("node.stopped")) == len(node.events("node.ready"))


@pytest.mark.slow
def test_a_node_ends_with_who_watches_its_files(laptop, roll):
    node = laptop.node("--reload --executor thread", ROLL_PORT=str(roll.port))
    roll.wait_for(1)
    node.kill()
    roll.all_end()


@pytest.mark.slow
def test_init_writes_what_runs_here(laptop):
    (laptop.folder / "jobs.py").unlink()
    output = laptop.run("callboard init")
    assert (laptop.folder / "callboard.service").exists() == (sys.platform == "linux")
    assert ("callboard service install" in output) == WINDOWS
    node = laptop.start("callboard node --executor thread")
    job = laptop.run("callboard push greet --arg name=Ada").split()[0]
    assert laptop.queue().result(job, timeout=WAIT_S) == "hello, Ada"
    node.ctrl_c()
    assert node.wait() == 0
