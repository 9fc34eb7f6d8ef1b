"""Windows, under Wine: tests/portable and the suite for executors by Python for Windows, and a person at a console."""

from __future__ import annotations

import fcntl
import json
import os
import pty
import re
import select
import struct
import subprocess
import termios
import time
import uuid
from contextlib import ExitStack, closing, suppress

import pytest
from kit import ROOT, require
from servers import shared, wine
from servers.packages import Missing

pytestmark = [pytest.mark.timeout(1_600), pytest.mark.slow]  # the first one installs Python
WAIT_S, INSTALL_S = 120.0, 900.0
PORTABLE = sorted(path.name for path in (ROOT / "tests" / "portable").glob("test_*.py"))
EXECUTORS = ("ends", "results")
"""The others send signals or look into /proc; they pass on the same host where macOS is imitated."""
_CODES = re.compile(r"\x1b(?:\[[0-9;?]*[A-Za-z]|\][^\x07]*\x07)")


@pytest.fixture(scope="module")
def windows():
    with ExitStack() as ending:
        try:
            found = ending.enter_context(wine.windows())
        except Missing as error:
            require(None, str(error))
        yield found


def passes(windows, *args, **env):
    """Up to the first that fails: each of them may have waited for minutes."""
    done = windows.run(
        "python",
        "-m",
        "pytest",
        "--noconftest",
        "-vx",
        "--tb=short",
        "-p",
        "no:cacheprovider",
        "--timeout=400",  # a test may start ten programs, and each takes many seconds on a busy machine
        *args,
        folder=ROOT,
        timeout_s=1_200,
        **env,
    )
    assert done.returncode == 0, done.stdout[-12_000:]
    return re.search(r"\d+ passed.*", done.stdout)[0].strip(" =")


@pytest.mark.parametrize("name", PORTABLE)
def test_portable_tests_pass_on_windows(windows, name, record_property):
    record_property("figures", passes(windows, f"tests/portable/{name}"))


@pytest.mark.parametrize("name", EXECUTORS)
def test_the_suite_for_executors(windows, name, record_property):
    record_property("figures", passes(windows, f"tests/integration/executors/test_executor_{name}.py"))


def empty(_url):
    """A database that no migration has seen."""


@pytest.mark.parametrize("kind", ["redis", "postgresql", "mariadb", "etcd", "consul", "zookeeper"])
def test_push_wait_schedule_and_inspect_work_with_a_server(windows, kind):
    with ExitStack() as ending:
        if kind == "redis":
            place = [ending.enter_context(shared.redis_database()), ""]
        elif kind in ("postgresql", "mariadb"):
            place = [ending.enter_context(shared.database(kind, empty)), ""]
        else:
            url = shared.url(kind)
            place = ["", f"{url}{'&' if '?' in url else '?'}name=w{uuid.uuid4().hex[:8]}"]
        passes(
            windows,
            f"tests/portable/test_portable_stores.py::test_push_wait_schedule_and_inspect_work[{kind}]",
            CALLBOARD_TEST_PLACES=json.dumps({kind: place}),
        )


class Console:
    """A command in a terminal, which Wine makes a console of."""

    def __init__(self, windows, line, folder, **env):
        self._terminal, its_end = pty.openpty()
        fcntl.ioctl(its_end, termios.TIOCSWINSZ, struct.pack("4H", 50, 600, 0, 0))  # no line is broken
        words = line.partition("#")[0].split()
        self.process = subprocess.Popen(
            ["setsid", "--ctty", "--wait", windows.wine, *words],
            cwd=folder,
            env=windows.env | {"TERM": "xterm"} | env,
            stdin=its_end,
            stdout=its_end,
            stderr=its_end,
        )
        os.close(its_end)
        self._seen = b""

    @property
    def text(self):
        """Without the codes that move the cursor; some of them stand for spaces."""
        return " ".join(_CODES.sub(" ", self._seen.decode(errors="replace")).split())

    def _until(self, predicate, what, within_s=WAIT_S):
        deadline_s = time.monotonic() + within_s
        while not predicate():
            assert time.monotonic() < deadline_s, f"not within {within_s} s: {what}\n{self.text[-3_000:]}"
            if select.select([self._terminal], [], [], 0.1)[0]:
                with suppress(OSError):  # all who had it have ended
                    self._seen += os.read(self._terminal, 1 << 16)

    def shows(self, text):
        self._until(lambda: text in self.text, f"it shows {text!r}")

    def press(self, key):
        os.write(self._terminal, key)

    def wait(self, within_s=WAIT_S):
        self._until(lambda: self.process.poll() is not None, "it ends", within_s)
        return self.process.returncode

    def close(self):
        os.close(self._terminal)
        self.process.kill()
        self.process.wait()


def test_the_first_example_word_for_word_in_consoles(windows, tmp_path):
    """In a new virtual environment, which has nothing but what `pip install .` brings."""
    readme = (ROOT / "README.md").read_text()
    install, start, push, why, send = re.findall(r"^\$ (.*)$", readme, re.MULTILINE)
    example = re.search(r"^```python\n(.*?)^```$", readme, re.DOTALL | re.MULTILINE)[1]
    (tmp_path / "orders.py").write_text(example + "@callboard.job\ndef greet(name): print(f'hello, {name}')\n")
    windows.must(r"C:\Python\python.exe", "-m", "venv", "--clear", r"C:\new")
    with ExitStack() as ending:

        def typed(line, folder=tmp_path):
            return ending.enter_context(closing(Console(windows, line, folder, WINEPATH=r"C:\new\Scripts")))

        assert typed(install, windows.clone()).wait(INSTALL_S) == 0
        node = typed(start)
        node.shows("elector.elected")
        assert typed(push).wait() == 0
        node.shows("charging 17")
        assert typed(why).wait() == 0
        assert typed(send).wait() == 0
        node.shows("shipping 17")
        assert typed("callboard push greet --arg name=Zoë").wait() == 0
        node.shows("hello, Zoë")
        typed("callboard status").shows("healthy")
        node.press(b"\x03")
        node.shows("node.stopped")
        assert node.wait() == 0


def test_top_draws_and_obeys_its_keys(windows, tmp_path):
    windows.must("callboard", "init", folder=tmp_path)
    windows.must("callboard", "push", "greet", "--arg", "name=Ada", folder=tmp_path)
    with closing(Console(windows, "callboard top", tmp_path)) as top:
        top.shows("default")
        top.press(b"p")
        top.shows("paused")
        top.press(b"q")
        assert top.wait() == 0
    assert json.loads(windows.must("callboard", "status", "--json", folder=tmp_path))["queues"][0]["paused"]
