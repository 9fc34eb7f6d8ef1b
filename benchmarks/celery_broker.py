"""One Celery app on its own worker and on a node, with four processes and the same Redis."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from typing import TYPE_CHECKING

import measure
import venvs
from processes import PEERS, Failed, Workers
from trial import Trial

if TYPE_CHECKING:
    from contenders import Contender
    from places import Places

COMMANDS = {
    "celery": ("-m", "celery", "-A", "celery_tasks", "worker"),
    "callboard": ("-m", "callboard", "node", "--celery", "celery_tasks"),
}
_LINE_BYTES = 32


class AppTrial(Trial):
    """A trial of the Celery app."""

    def run(self) -> None:
        """Send a backlog, and drain it."""
        self.values = _drain(self._places, self._contender, 3 * self._size.single, self._size.end_s)


def _drain(places: Places, contender: Contender, tasks: int, limit_s: float) -> dict[str, float]:
    python, place = str(contender.python or sys.executable), contender.place
    (packages,) = venvs.python_of("celery").parents[1].glob("lib/python*/site-packages")
    url, folder, server = places.fresh(place), places.folder(), places.pid(place)
    (done := folder / "done").touch()
    env = {name: value for name, value in os.environ.items() if not name.startswith(("CALLBOARD_", "CELERY_"))} | {
        "PYTHONPATH": f"{PEERS}{os.pathsep}{packages}",
        "PYTHONDONTWRITEBYTECODE": "",
        "CALLBOARD_STORE": url,
        "CELERY_BROKER_URL": "callboard://" if contender.package == "callboard" else url,
        **contender.variables,
    }
    server_s = measure.cpu_s(server)
    push_s, push_cpu_s = map(
        float,
        subprocess.check_output(
            [python, "-m", "celery_tasks", str(tasks)], env=env, cwd=folder, timeout=limit_s
        ).split(),
    )
    push_cpu_s += measure.cpu_s(server) - server_s
    workers = Workers([[python, *COMMANDS[contender.package]]], env, folder)

    def wait_for(count: int) -> tuple[int, float]:
        end_s = time.monotonic() + limit_s
        while done.stat().st_size < count * _LINE_BYTES:
            workers.check()
            if time.monotonic() > end_s:
                raise Failed(f"it has not run {count} tasks in {limit_s:g} s")
            time.sleep(0.01)
        cpu_s = workers.cpu_s() + measure.cpu_s(server)
        return done.stat().st_size // _LINE_BYTES, cpu_s

    try:
        (first, before_s), (_, after_s) = wait_for(1), wait_for(tasks)
        pss_mb = workers.memory().pss_mb
    finally:
        workers.stop()
    fields = list(map(int, done.read_text().split()))
    if sorted(fields[::2]) != list(range(tasks)):
        raise Failed("it has not run each task once")
    return {
        "app rate": measure.rate(fields[1::2]),
        "app cpu": 1000 * (after_s - before_s) / max(tasks - first, 1),
        "app push": (tasks - 1) / push_s,
        "app push cpu": 1000 * push_cpu_s / tasks,
        "app pss": pss_mb,
    }
