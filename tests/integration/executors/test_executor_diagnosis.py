"""`callboard job` shows a run's process: its programs' output, its crash, its pid and its cost."""

import json
from urllib.request import urlopen

import pytest
from browser import board
from clikit import Place
from kit import eventually

import callboard
from callboard.core.execution import output

pytestmark = pytest.mark.linux
APP = """
import ctypes, os, resource, subprocess, sys, time, callboard

resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
job = callboard.job(max_attempts=1)

@job
def convert(text: str, capture: bool = False):
    subprocess.run(["sh", "-c", "cat >&2; exit 3"], input=text, text=True, check=True, capture_output=capture)

@job
def convert_many():
    return callboard.connect().push_many([convert.bind(f"file {number}") for number in range(20)])

def read_null():
    ctypes.string_at(0)

@job
def crash(how: str):
    step = callboard.current_job().step
    step("read", int)
    if how == "between":
        read_null()
    step("embed", read_null if how == "segfault" else lambda: os.kill(os.getpid(), 9))

@job
def work(mib: int, cpu_s: float):
    len(b"x" * (mib << 20))
    end_s = time.process_time() + cpu_s
    while time.process_time() < end_s:
        pass
    time.sleep(1)
    return os.getpid()

@job
def hold(mib: int):
    subprocess.run([sys.executable, "-c", f"import time; x = b'x' * ({mib} << 20); time.sleep(600)"])

@job
def bar():
    for done in range(3001):
        print(f"\\r\\x1b[32m{done} of 3000\\x1b[0m", end="")

@job
def debugged():
    breakpoint()

@callboard.job(strict=True)
async def unstorable():
    return object()
"""


@pytest.fixture(scope="module")
def place(tmp_path_factory):
    made = Place(tmp_path_factory.mktemp("diagnosis"))
    (made.folder / "shop.py").write_text(APP)
    with (
        callboard.connect(f"sqlite:///{made.folder}/callboard.db") as made.queue,
        made.node("--queue", "default:1", "--session-ttl", "30"),
    ):
        yield made


def ended(place, name, *arguments):
    job_id = place.push(name, *(f"--arg={one}" for one in arguments))
    place.queue.results([job_id], timeout=100, return_exceptions=True)
    return place.queue.job(job_id)


def stored(place, job_id):
    return output.read(place.queue.store, job_id)


def lines_of(place, job_id):
    return eventually(lambda: [line.text for line in stored(place, job_id).lines], 60, "its output")


def measured(place, job_id, cpu_min_ms=0, peak_min_mib=0):
    return eventually(
        lambda: [
            one
            for one in stored(place, job_id).usage
            if one.cpu_ms is not None and one.cpu_ms >= cpu_min_ms and one.peak_bytes >> 20 >= peak_min_mib
        ],
        90,
        "usage",
    )[0]


@pytest.mark.ci
def test_each_job_has_the_output_of_its_own_program(place):
    ids = ended(place, "convert_many").result
    assert [lines_of(place, job_id) for job_id in ids] == [[f"file {number}"] for number in range(20)]


def test_failure_shows_captured_stderr_and_the_pid(place):
    job = ended(place, "convert", "text=no header\nbad data\n", "capture=true")
    assert job.error.endswith("exit status 3. Its stderr ends: bad data")
    (usage,) = eventually(lambda: stored(place, job.id).usage, 60, "its pid")
    shown = place.ok("job", job.id, "--traceback")
    assert "stderr:\nno header\nbad data\n" in shown
    assert f"pid {usage.pid}\n" in shown


@pytest.mark.ci
@pytest.mark.parametrize(
    ("how", "end"),
    [("segfault", "SIGSEGV, in step 'embed'"), ("between", "SIGSEGV"), ("killed", "SIGKILL, in step 'embed'")],
)
def test_crash_names_its_step_and_shows_its_stack(place, how, end):
    job = ended(place, "crash", f"how={how}")
    assert job.error == f"the job's process was killed by {end}"
    frames = [line.split()[-1] for line in place.ok("job", job.id, "--traceback").splitlines() if 'File "' in line]
    assert frames[-3:] == ([] if how == "killed" else ["crash", "read_null", "string_at"])


@pytest.mark.slow
def test_run_shows_its_own_cost_and_not_that_of_the_one_before(place):
    large, small = ended(place, "work", "mib=200", "cpu_s=1"), ended(place, "work", "mib=0", "cpu_s=0")
    first, second = measured(place, large.id, 950, 200), measured(place, small.id)
    assert first.pid == second.pid == small.result
    assert second.cpu_ms < first.cpu_ms / 2
    assert second.peak_bytes < first.peak_bytes / 2
    assert "CPU time" in place.ok("job", large.id)
    assert json.loads(place.ok("job", large.id, "--json"))["usage"][0]["pid"] == first.pid
    with board(place) as url, urlopen(f"{url.rstrip('/')}/job?id={large.id}") as page:  # noqa: S310 - its own
        assert f"pid {first.pid}, CPU time" in page.read().decode()


@pytest.mark.slow
def test_running_job_shows_the_memory_of_its_program(place):
    job_id = place.push("hold", "--arg=mib=150")
    measured(place, job_id, peak_min_mib=150)
    assert place.queue.job(job_id).state == "running"
    place.queue.cancel(job_id)


def test_progress_bar_is_stored_as_a_terminal_shows_it(place):
    assert lines_of(place, ended(place, "bar").id) == ["3000 of 3000"]


def test_breakpoint_says_how_to_debug(place):
    assert "callboard run --pdb" in ended(place, "debugged").error


@pytest.mark.ci
def test_lost_result_is_a_warning_on_the_job(place):
    job = ended(place, "unstorable")
    assert (job.state, [warning.code for warning in job.warnings]) == ("completed", ["result_lost"])
    assert "'object'" in job.warnings[0].message
