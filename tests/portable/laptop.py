"""A folder and its terminals, on any system. Tests here need pytest and callboard alone: nothing may ask for a Unix."""

from __future__ import annotations

import json
import os
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import sysconfig
import threading
import time
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

import callboard

ROOT = Path(__file__).resolve().parent.parent.parent
WINDOWS = sys.platform == "win32"
EXECUTORS = ("process", "thread", "asyncio")
WAIT_S = 90.0
_PRESS = """
import ctypes, os, sys
kernel = ctypes.WinDLL("kernel32")
kernel.FreeConsole()
assert kernel.AttachConsole(int(sys.argv[1]))
ignore = ctypes.WINFUNCTYPE(ctypes.c_int, ctypes.c_uint32)(lambda event: 1)
kernel.SetConsoleCtrlHandler(ignore, 1)
assert kernel.GenerateConsoleCtrlEvent(0, 0)
os._exit(0)
"""
"""A key reaches all programs of a console, and only one of them can press it."""


def eventually(predicate, what):
    """Wait until the predicate's value is true, and return it."""
    deadline_s = time.monotonic() + WAIT_S
    while not (value := predicate()):
        assert time.monotonic() < deadline_s, f"not within {WAIT_S} s: {what}"
        time.sleep(0.1)
    return value


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return probe.getsockname()[1]


class Terminal:
    """A command that runs in a terminal of its own, and what it prints."""

    def __init__(self, words, folder, env):
        own = {"creationflags": subprocess.CREATE_NO_WINDOW} if WINDOWS else {"start_new_session": True}
        self.process = subprocess.Popen(
            words,
            cwd=folder,
            env=env,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            encoding="utf-8",
            errors="replace",
            **own,
        )
        self.text = ""
        self._changed = threading.Condition()
        self._over = False
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self):
        with self.process.stdout:
            for line in self.process.stdout:
                with self._changed:
                    self.text += line
                    self._changed.notify_all()
        with self._changed:
            self._over = True
            self._changed.notify_all()

    def says(self, text, times=1):
        with self._changed:
            self._changed.wait_for(lambda: self.text.count(text) >= times or self._over, WAIT_S)
            assert self.text.count(text) >= times, f"it did not say {text!r}:\n{self.text[-5_000:]}"

    def events(self, name):
        lines = [json.loads(line) for line in self.text.splitlines() if line.startswith("{")]
        return [line for line in lines if line.get("event") == name]

    def ctrl_c(self):
        if WINDOWS:
            subprocess.run(
                [sys.executable, "-c", _PRESS, str(self.process.pid)],
                check=True,
                stdin=subprocess.DEVNULL,
                creationflags=subprocess.CREATE_NO_WINDOW,
                timeout=WAIT_S,
            )
        else:
            os.killpg(self.process.pid, signal.SIGINT)

    def wait(self):
        """Its exit code."""
        code = self.process.wait(WAIT_S)
        self._reader.join(WAIT_S)
        return code

    def kill(self):
        """The command's own process alone, without a warning."""
        self.process.kill()
        self.process.wait(WAIT_S)

    def close(self):
        self.kill()
        self._reader.join(WAIT_S)
        print(self.text[-5_000:])  # noqa: T201 - shown if the test has failed
        assert not self._reader.is_alive(), "what it has started still runs"
        assert "callback failed" not in self.text


class Laptop:
    """A working directory with `laptop_app.py` as `jobs.py`."""

    def __init__(self, folder):
        self.folder = folder
        self.store = f"sqlite:///{folder / 'callboard.db'}"
        self.env = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("CALLBOARD_", "QUEUE_")) or name == "CALLBOARD_TEST_RUN"
        }
        self._ending = ExitStack()
        shutil.copy(Path(__file__).with_name("laptop_app.py"), folder / "jobs.py")

    def write(self, name, text):
        (self.folder / name).write_text(text, encoding="utf-8")

    def start(self, line, *more, **env):
        """A command as it is typed, which goes on."""
        program, *words = shlex.split(line, comments=True)
        found = sys.executable if program == "python" else shutil.which(program, path=sysconfig.get_path("scripts"))
        assert found, f"{program} is not installed"
        return self._ending.enter_context(closing(Terminal([found, *words, *more], self.folder, self.env | env)))

    def run(self, line, *more, code=0, **env):
        """A command to its end; what it has printed."""
        terminal = self.start(line, *more, **env)
        assert terminal.wait() == code, terminal.text
        return terminal.text

    def node(self, options="", **env):
        """One that takes jobs."""
        node = self.start(f"callboard node --app jobs --queue default:2 {options}", **env)
        node.says("heartbeat.session_opened")
        return node

    def queue(self):
        return self._ending.enter_context(closing(callboard.connect(self.store)))

    def push(self, name, /, **arguments):
        """A job that a node knows; its id."""
        return callboard.Client(self.store).push_named(name, arguments)

    def close(self):
        self._ending.close()


@pytest.fixture
def laptop(tmp_path):
    folder = tmp_path / "Ada's café"  # as folders of people are named
    folder.mkdir()
    if not WINDOWS and signal.getsignal(signal.SIGINT) is signal.SIG_IGN:  # a run in the background inherits that
        signal.signal(signal.SIGINT, signal.default_int_handler)
    with closing(Laptop(folder)) as made:
        yield made


class Roll:
    """Processes call in by `laptop_app.call_in`, and keep their connection: it ends when they do, on every system."""

    def __init__(self):
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._listener.settimeout(WAIT_S)
        self.port = self._listener.getsockname()[1]
        self._connections = []

    def wait_for(self, count):
        """Until so many have called in."""
        while len(self._connections) < count:
            self._connections.append(self._listener.accept()[0])

    def all_end(self):
        """Until all of them have ended."""
        for number, connection in enumerate(self._connections):
            connection.settimeout(WAIT_S / 3)
            try:
                assert connection.recv(1) == b""
            except ConnectionResetError:
                continue
            except TimeoutError:
                pytest.fail(f"process {number} of those that called in still runs")

    def close(self):
        """End the waits for a connection."""
        for one in (self._listener, *self._connections):
            one.close()


@pytest.fixture
def roll():
    with closing(Roll()) as made:
        yield made
