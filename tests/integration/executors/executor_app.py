"""The app of the executors' tests: jobs that behave, and jobs that do not."""

from __future__ import annotations

import contextlib
import contextvars
import os
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import callboard
from callboard import current_job, job
from callboard.backends.system import SOFT_SIGNAL

with contextlib.suppress(ImportError):  # not on Windows
    import resource

_leak = contextvars.ContextVar("leak", default="clean")


@job
def breaks_what_comes_after_it():
    """Stands for a mistake of callboard's own, outside of the job's code."""

    def broken(*_):
        raise RuntimeError("a mistake of ours")

    sys.modules["callboard.backends.executors.worker_process.output"].Output.finish = broken
    current_job()  # else there is no output to be finished


def append_line(path, text):
    """Append a line in one write."""
    with Path(path).open("a") as file:
        file.write(f"{text}\n")


def wait_for(path):
    """Until the file is there; in steps, so that an exception from another thread can come in."""
    while not Path(path).exists():
        time.sleep(0.002)


async def pause(seconds):
    from asyncio import sleep  # noqa: PLC0415 - most templates that load this module need none of it

    await sleep(seconds)


KILL = getattr(signal, "SIGKILL", signal.SIGTERM)  # Windows has none


@job
def nothing():
    pass


@job
def sees_the_stop(path, how):
    """Report the state before and after the stop. `how`: it polls, waits, or waits in a thread of its own."""
    run = current_job()
    append_line(path, f"{run.stopping} {run.wait_stopping(0.01)}")
    if how == "polls":
        while not run.stopping:
            time.sleep(0.002)
    elif how == "waits":
        run.wait_stopping()
    else:
        thread = threading.Thread(target=lambda: append_line(path, str(current_job().wait_stopping(60))))
        thread.start()
        thread.join()
    append_line(path, f"{run.stopping}")


@job
async def awaits_the_stop(path):
    run = current_job()
    append_line(path, f"{run.stopping} {await run.await_stopping(0.01)}")
    append_line(path, str(await run.await_stopping()))


@job
def waits_in_vain():
    current_job().wait_stopping()


@job
def dozes(seconds):
    time.sleep(seconds)


@job
async def nothing_async():
    pass


@job
def record(path, text, seconds=0):
    if seconds:
        time.sleep(seconds)  # the job's work, which bounds how many jobs fit into a lease
    append_line(path, text)


@job
def gate(path, started=None):
    if started:
        append_line(started, os.getpid())
    wait_for(path)


@job
async def gate_async(path, started=None):
    if started:
        append_line(started, os.getpid())
    while not os.path.exists(path):  # noqa: ASYNC240, PTH110 - another process makes it, and it is quick
        await pause(0.002)


@job
def usually_fast(path=None, started=None):
    if path:
        gate(path, started)


@job
def two_arguments(a, b=1, *, c=2):
    return lambda: (a, b, c)  # nothing could carry this: what a job returns is ignored


@job
def context(path):
    current = current_job()
    append_line(
        path,
        f"{current.job_id} {current.token.epoch} {current.token.seq} {current.attempt} {current.losses} "
        f"{current.timeout_s:g} {current.queue} {current.headers.get('h')} {os.getpid()}",
    )


@job
def leaves_context(path):
    append_line(path, _leak.get())
    _leak.set("dirty")


class Rude(Exception):
    def __str__(self):
        raise ValueError("no words")


ERRORS = {
    "value": lambda: ValueError("a bad value"),
    "surrogate": lambda: ValueError("half \udc80 a character"),
    "long": lambda: ValueError("x" * 100_000),
    "rude": Rude,
    "exit": lambda: SystemExit(3),
    "interrupt": KeyboardInterrupt,
    "generator": GeneratorExit,
    "base": lambda: BaseException("the root"),
    "memory": lambda: MemoryError("claimed"),
    "permanent": lambda: callboard.PermanentError("never again"),
    "later": lambda: callboard.RetryLater(after=7),
    "later-bad": lambda: callboard.RetryLater(after="soon"),
    "later-plain": callboard.RetryLater,
    "snooze": lambda: callboard.Snooze(after=9),
    "snooze-bad": lambda: callboard.Snooze(after="soon"),
    "limit": lambda: callboard.TimeLimitExceeded("its own"),
    "group-permanent": lambda: ExceptionGroup("tasks", [ValueError("a bad value"), ERRORS["permanent"]()]),
    "group-snooze": lambda: ExceptionGroup("tasks", [ERRORS["snooze"]()]),
}


@job
def raises(what):
    error = ERRORS[what]()
    raise error


@job
async def raises_async(what):
    await pause(0)
    error = ERRORS[what]()
    raise error


@job
def deep():
    deep_inside(0)


def deep_inside(depth):
    deep_inside(depth + 1)


@job(permanent=(KeyError,))
def permanent_key():
    raise KeyError("gone")


class Exponential(callboard.Job):
    text: str = ""

    def retry_after(self, attempt):
        if self.text == "fail":
            raise ValueError("can't say")
        if self.text == "odd":
            return "soon"
        if self.text == "slow":
            time.sleep(60)
        return 2 ** (attempt - 1)

    def handle(self):
        raise ValueError(self.text)


class Failing(callboard.Job):
    path: str

    def handle(self):
        raise ValueError("no")

    def failed(self, error):
        append_line(self.path, f"{type(error).__name__} {error.kind} {error} {error.traceback} {self.context.attempt}")
        if self.path.endswith("bad"):
            raise RuntimeError("failed() failed")


class FailingAsync(callboard.Job):
    path: str

    async def handle(self):
        raise ValueError("no")

    async def failed(self, error):
        await pause(0)
        append_line(self.path, error.kind)


class Strict(callboard.Job):
    n: int

    def __post_init__(self):
        if self.n < 0:
            raise TypeError("negative")

    def handle(self):
        pass


@job
def exits_hard(status):
    os._exit(status)


@job
def kills_itself(number=int(KILL)):
    os.kill(os.getpid(), number)
    time.sleep(60)  # another thread may be the one that dies of it, a moment later


@job
def kills_fork_server():
    os.kill(os.getppid(), KILL)
    time.sleep(60)


@job
def closes_everything(path):
    append_line(path, "ran")
    os.closerange(3, 1_000)


@job
def forks(path, how):
    if os.fork():
        os.wait()
        return
    if how == "raise":
        raise ValueError("in the fork")
    if how == "exit":
        sys.exit(7)
    if how == "print":
        print("from the fork")  # noqa: T201 - the point
        current_job().progress(1)
    append_line(path, "fork")


@job
def hog():
    held = []
    while True:
        held.append(bytearray(16 << 20))


@job
def soft_limit(path, of):
    append_line(path, resource.getrlimit(getattr(resource, of))[0])


@job
def grandchildren(path, gate_path, how):
    """Start a process of a sort and write its pid, then wait."""
    program = [sys.executable, "-c", "import time; time.sleep(1000)"]
    if how == "session":
        append_line(path, subprocess.Popen(program, start_new_session=True).pid)
    elif how == "group":
        append_line(path, subprocess.Popen(program, process_group=0).pid)
    elif how == "daemon":
        _daemon(path, program)
    elif how == "bare-daemon":
        _daemon(path, program, {})
    elif how == "forked-daemon":
        _daemon(path, None)
    else:
        append_line(path, subprocess.Popen(program).pid)
    wait_for(gate_path)


def _daemon(path, program, environment=None):
    """Fork twice with a session of its own: its parent is gone at once."""
    if os.fork():
        os.wait()
        return
    os.setsid()
    if os.fork():
        os._exit(0)
    append_line(path, os.getpid())
    if program:
        environment = os.environ if environment is None else environment
        os.execve(program[0], program, environment)  # noqa: S606 - a shell would be one process more
    time.sleep(1_000)
    os._exit(0)


@job
def hangs(path, how):
    """Run for ever; write what comes in."""
    try:
        if how == "sleep":
            time.sleep(1_000)
        if how == "tells":
            append_line(path, "begun")
            time.sleep(1_000)
        if how == "reads":
            os.read(os.pipe()[0], 1)
        while True:
            time.sleep(0.005)
    except callboard.TimeLimitExceeded:
        append_line(path, "limit")
        if how == "finishes":
            return
        if how == "stubborn":
            time.sleep(1_000)
        raise


@job
def misses_a_signal(path):
    """Hang, and lose the first signal, like a process that gets it just before a blocking call."""
    usual = signal.signal(SOFT_SIGNAL, lambda *_: signal.signal(SOFT_SIGNAL, usual))
    hangs(path, "tells")


@job
def waits_again_after_signals(path):
    """Hang, after a call that begins its wait anew after each signal, as some C libraries do."""
    usual = signal.signal(SOFT_SIGNAL, lambda *_: signal.setitimer(signal.ITIMER_REAL, 0.5))

    def call_returns(*_):
        signal.signal(SOFT_SIGNAL, usual)
        signal.raise_signal(SOFT_SIGNAL)

    signal.signal(signal.SIGALRM, call_returns)
    hangs(path, "tells")


@job
def skips_errors(path):
    try:
        time.sleep(1_000)
    except Exception as error:  # noqa: BLE001 - that is the misdeed
        append_line(path, type(error).__name__)


@callboard.job(name="skips_errors_strictly", strict=True)
def skips_errors_strictly(path):
    skips_errors(path)


@job
def works_until(left_s):
    first_s = current_job().time_left_s
    while current_job().time_left_s > left_s:
        time.sleep(0.01)
    return [first_s, current_job().time_left_s]


@job
async def hangs_async(path, how):
    try:
        if how == "blocks":
            time.sleep(1_000)  # noqa: ASYNC251 - that is the misdeed
        if how == "tells":  # once it waits: while its code runs, it is stopped in another way
            sys.modules["asyncio"].get_running_loop().call_soon(append_line, path, "begun")
        await pause(1_000)
    except BaseException as error:
        append_line(path, type(error).__name__)
        if how == "stubborn":
            await pause(1_000)
        if how == "finishes":
            return
        raise


@job
def prints(text, stream="stdout", end="\n"):
    print(text, file=getattr(sys, stream), end=end)


@job
def prints_lines(count):
    for number in range(count):
        print("line", number)  # noqa: T201 - the point


@job
def prints_binary():
    sys.stdout.buffer.write(b"\xff\x00ok\n")


@job
def prints_raw(text):
    os.write(1, text.encode() + b"\n")
    subprocess.run(["sh", "-c", f"echo {text} from a program >&2"], check=True)


@job
def closes_stdout():
    sys.stdout.close()
    print("after")  # noqa: T201 - the point


@job
def progresses():
    current_job().progress(0.3, "third")


@job
def descriptors(path):
    append_line(path, "|".join(sorted(f"{fd}={target}" for fd, target in _links().items())))


@job
def who(path):
    append_line(path, f"{os.getpid()} {os.getsid(0)} {Path('/proc/self/fd/0').readlink()} {__name__}")


@job
def grows(mebibytes):
    grown.append(bytearray(mebibytes << 20))


grown: list[bytearray] = []


@job
def alone(path):
    """Write where it began and where it ended; two at once would show."""
    append_line(path, f"begin {os.getpid()}")
    time.sleep(0.003)
    append_line(path, f"end {os.getpid()}")


def _links():
    found = {}
    for fd in list(Path("/proc/self/fd").iterdir()):
        with contextlib.suppress(OSError):  # the listing's own
            found[int(fd.name)] = str(fd.readlink())
    return found


def _own(kind):
    return [fd for fd, target in _links().items() if target.startswith(kind)]


@job
def talks_rubbish():
    for fd in _own("socket:"):
        os.write(fd, b"\xff" * 100)
    time.sleep(60)


@job
def vandalises():
    (fd,) = _own("/memfd:")
    os.pwrite(fd, b"\x7f" * os.fstat(fd).st_size, 0)


@job
def floods(seconds):
    subprocess.run(["timeout", str(seconds), "yes"], check=False)


_pool = ThreadPoolExecutor(1)


@job
def in_threads(go):
    """Report the current job as seen by a thread, an app's thread pool, and a thread that outlives the job."""
    seen = []

    def observe():
        seen.append(current_job().job_id)
        print("from a thread")  # noqa: T201 - the point

    thread = threading.Thread(target=observe)
    thread.start()
    thread.join()
    _pool.submit(observe).result()
    threading.Thread(target=_outlive, args=(go,)).start()
    return seen


def _outlive(path):
    wait_for(path)
    try:
        append_line(path, current_job().job_id)
    except callboard.QueueError as error:
        append_line(path, error)
