"""A folder with an app of the package celery, its nodes, and a Python shell that has imported it."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from functools import cached_property
from pathlib import Path

import pinned
from clikit import NodeProcess, Place
from kit import eventually

import callboard

WAIT_S = 60
_SHELL = f"""
import json, sys
from datetime import *
from decimal import Decimal
from broker_app import *
from celery import chain, chord, group

def outcome(result):
    value = (app.AsyncResult(result) if isinstance(result, str) else result).get({WAIT_S}, propagate=False)
    return type(value).__name__ if isinstance(value, Exception) else value

for line in sys.stdin:
    try:
        reply = [eval(line), None]
    except Exception as error:
        reply = [None, f"{{type(error).__name__}}: {{error}}"]
    print(json.dumps(reply, default=str), flush=True)
"""


class Raised(Exception):
    """An expression has raised in the shell."""


class Project(Place, ExitStack):
    def __init__(self, folder, store="", lock="broker"):
        Place.__init__(self, folder)
        ExitStack.__init__(self)
        shutil.copy(Path(__file__).with_name("broker_app.py"), folder)
        (folder / "ledger").touch()
        del self.env["CALLBOARD_QUEUES"]
        self.env |= {
            "PYTHONPATH": os.pathsep.join(filter(None, [self.env.get("PYTHONPATH"), pinned.packages(lock)])),
            "CELERY_BROKER_URL": "callboard://",
            "CELERY_RESULT_BACKEND": "callboard://",
            "C_FORCE_ROOT": "1",
            "CALLBOARD_STORE": store or f"sqlite:///{folder}/callboard.db",
        }

    def configure(self, **conf):
        self.env["SHOP_CONF"] = json.dumps(conf)

    def append(self, source):
        with (self.folder / "broker_app.py").open("a") as file:
            file.write(f"\n{source}\n")

    @cached_property
    def queue(self):
        return self.enter_context(callboard.connect(self.env["CALLBOARD_STORE"]))

    @cached_property
    def _shell(self):
        shell = self.enter_context(
            subprocess.Popen(
                [sys.executable, "-c", _SHELL],
                cwd=self.folder,
                env=self.env,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
            )
        )
        self.callback(shell.kill)
        return shell

    def __call__(self, expression):
        """Return an expression's value in the shell. An AsyncResult gives its id."""
        print(expression, file=self._shell.stdin, flush=True)
        value, error = json.loads(self._shell.stdout.readline())
        if error:
            raise Raised(error)
        return value

    def python(self, *args):
        return subprocess.run(
            [sys.executable, *args],
            cwd=self.folder,
            env=self.env,
            capture_output=True,
            text=True,
            timeout=WAIT_S,
            check=False,
        )

    def outcome(self, task_id):
        return self(f"outcome({task_id!r})")

    @contextmanager
    def worker(self, *args):
        node = NodeProcess(
            self.folder,
            ("--celery", "broker_app", "--lease-ttl", "3", "--stop-grace", "1", *args),
            self.env,
            ("-m", "callboard"),
        )
        try:
            node.wait_event("node.celery", WAIT_S)
            node.wait_event("heartbeat.session_opened", WAIT_S)
            yield node
            node.stop()
        finally:
            node.close()

    @property
    def ledger(self):
        return (self.folder / "ledger").read_text().splitlines()

    def wait_line(self, line, count=1):
        eventually(lambda: self.ledger.count(line) >= count, WAIT_S, f"{line!r} is in the ledger")

    def wait_state(self, job_id, state):
        eventually(lambda: self.queue.job(job_id).state == state, WAIT_S, f"job {job_id} is {state}")
        return self.queue.job(job_id)

    def release(self, name):
        (self.folder / name).write_text(name)
