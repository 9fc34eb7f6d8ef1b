"""Celery's own worker, and other programs of Celery, in a test's project."""

from __future__ import annotations

import itertools
import os
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress

from brokerkit import WAIT_S
from kit import eventually, family, state_of

CELERY = ("-m", "celery", "-A", "broker_app")
_numbers = itertools.count()


class Program(subprocess.Popen):
    """A Python with a log. At the end of its block, it and its children have ended."""

    def __init__(self, shop, *args):
        self._path = shop.folder / f"program-{next(_numbers)}.log"
        env = {"CALLBOARD_LEASE_TTL": "3", **shop.env}
        with self._path.open("w") as log:
            super().__init__([sys.executable, "-u", *args], cwd=shop.folder, env=env, stdout=log, stderr=log)

    @property
    def log(self):
        return self._path.read_text()

    def wait_text(self, text, count=1):
        eventually(lambda: self.log.count(text) >= count or self.poll() is not None, WAIT_S, f"{text!r} is logged")
        assert self.log.count(text) >= count

    def signal_all(self, number):
        pids = family(self.pid)
        for pid in pids:
            with suppress(ProcessLookupError):
                os.kill(pid, number)
        return pids

    def kill_all(self):
        self.signal_all(signal.SIGSTOP)  # so that none sees another die
        wait_ended(self.signal_all(signal.SIGKILL))
        self.wait()

    def __exit__(self, *_):
        if self.poll() is None:
            self.kill_all()
        sys.stdout.write(self.log)  # pytest shows it after a failure


def wait_ended(pids):
    eventually(lambda: all(state_of(pid) in "ZX" for pid in pids), WAIT_S, "the processes have ended")


@contextmanager
def own_worker(shop, *args, name="w1@shop"):
    with Program(shop, *CELERY, "worker", "-l", "info", "-n", name, *args) as worker:
        worker.wait_text(f"{name} ready.")
        yield worker
        if worker.poll() is None:
            worker.terminate()
            assert worker.wait(WAIT_S) == 0
        assert "Unrecoverable" not in worker.log


def sidecar_pid(shop):
    (session,) = shop.queue.store.sessions()
    return session.info.pid
