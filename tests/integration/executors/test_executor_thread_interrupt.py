"""Raising TimeLimitExceeded in another thread: in the job that is meant, or nowhere."""

from __future__ import annotations

import pickle
import queue
import subprocess
import sys
import threading
import time

import pytest

from callboard.backends.interpreter import patches, thread_interrupt
from callboard.backends.interpreter.thread_interrupt import Target
from callboard.core.errors import TimeLimitExceeded

STRUCK_MIN = 50


@pytest.fixture
def hasty():
    """Threads take turns so often that an exception comes at every possible step."""
    before = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    yield
    sys.setswitchinterval(before)


class Worker(threading.Thread):
    """Runs jobs of a few steps; counts where the limit came."""

    def __init__(self, target):
        super().__init__(daemon=True)
        self.target = target
        self.struck, self.outside, self.job, self.ended = 0, 0, 0, False

    def run(self):
        while self.struck < STRUCK_MIN:
            self.one(self.job + 1)
        self.ended = True

    def one(self, job):
        self.job = job
        try:
            try:
                self.target.arm(job)
                sum(range(20))
            finally:
                self.target.disarm()
        except TimeLimitExceeded:
            self.target.disarm()
            self.struck += 1
        try:  # from here on nothing may come
            sum(range(20))
        except TimeLimitExceeded:
            self.outside += 1


@pytest.mark.slow
@pytest.mark.usefixtures("hasty")
def test_nothing_comes_after_user_code_has_ended():
    target = Target()
    worker = Worker(target)
    hits = 0
    worker.start()
    deadline_s = time.monotonic() + 60
    while worker.is_alive() and time.monotonic() < deadline_s:
        hits += target.interrupt(worker.job)
    worker.join(1)
    assert not worker.is_alive()
    assert worker.outside == 0
    assert worker.ended
    assert hits >= STRUCK_MIN


def test_another_job_than_the_one_that_is_meant_is_not_interrupted():
    target = Target()
    target.arm(1)
    assert not target.interrupt(2)
    target.disarm()
    assert not target.interrupt(1)
    assert not target.interrupt(0)


@pytest.mark.ci
@pytest.mark.parametrize("install", ["setprofile", "settrace"])
def test_a_profiler_or_debugger_works_after_a_time_limit(install):
    """In a process of its own: if the traced call spins, no signal can end it."""
    script = f"""
import sys
from callboard.backends.interpreter.thread_interrupt import Target
from callboard.core.errors import TimeLimitExceeded

target = Target()
try:
    target.arm(1)
    target.interrupt(1)
except TimeLimitExceeded:
    target.disarm()
    sys.{install}(lambda *_: None)
    print((lambda: "traced")())
"""
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True, timeout=30)
    assert done.stdout == "traced\n"


@pytest.fixture
def sleep():
    """time.sleep as jobs find it."""
    with patches.temporary():
        thread_interrupt.watch_sleep()
        yield time.sleep


def took_s(operation):
    start_s = time.monotonic()
    operation()
    return time.monotonic() - start_s


def test_a_sleep_ends_when_its_job_is_interrupted_and_the_next_one_takes_its_time(sleep):
    target, asleep, naps = Target(), threading.Event(), []

    def work():
        target.arm(1)
        asleep.set()
        try:
            sleep(1_000)
        except TimeLimitExceeded:
            naps.append(took_s(lambda: sleep(0.2)))  # what cleans up may sleep
        target.disarm()

    thread = threading.Thread(target=work, daemon=True)
    thread.start()
    assert asleep.wait(10)
    assert target.interrupt(1)
    thread.join(10)
    assert naps[0] >= 0.2


def test_an_interruption_before_the_sleep_shortens_no_other_one(sleep):
    target = Target()
    go = queue.SimpleQueue()
    other = threading.Thread(target=lambda: go.get() and target.interrupt(1))
    other.start()  # not within the work: an interruption in the middle of `start` becomes a KeyError

    def work():
        go.put("now")
        other.join()

    target.arm(1)
    with pytest.raises(TimeLimitExceeded):
        work()
    target.disarm()
    target.arm(2)
    assert took_s(lambda: sleep(0.2)) >= 0.2
    target.disarm()


def test_a_sleep_is_what_it_was(sleep):
    class Waits:
        pause = time.sleep  # a plain function would take the instance for its seconds

    Target().arm(1)
    assert took_s(lambda: Waits().pause(0.15)) >= 0.15
    assert pickle.loads(pickle.dumps(sleep)) is sleep  # noqa: S301 - as a pool of processes is given it
    for wrong in (-1, float("nan"), "1"):
        with pytest.raises((ValueError, TypeError)):
            sleep(wrong)
