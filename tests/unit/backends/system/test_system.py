"""Functions missing from a Python build have fallbacks, and only one package probes the system."""

from __future__ import annotations

import ast
import os
import re
import select
import signal
import subprocess
import sys
from importlib import import_module
from pathlib import Path

import pytest
from kit import ROOT

from callboard.backends import system
from callboard.backends.waker import Waker

LACKING = ((os, "pidfd_open"), (os, "memfd_create"), (signal, "pidfd_send_signal"))
"""Names that conda-forge's Pythons lack."""


@pytest.fixture(params=["as it is", "without the names"])
def linux(request, monkeypatch):
    if sys.platform != "linux":
        pytest.skip("Linux has these system calls")
    if request.param != "as it is":
        for module, name in LACKING:
            monkeypatch.delattr(module, name, raising=False)
    return import_module("callboard.backends.system.linux")


@pytest.fixture
def sleeper():
    process = subprocess.Popen(["sleep", "60"])
    yield process
    process.kill()
    process.wait()


def test_a_process_is_seen_to_end_and_gets_signals(linux, sleeper):
    pidfd = linux.open_pidfd(sleeper.pid)
    try:
        assert not os.get_inheritable(pidfd)
        assert not select.select([pidfd], [], [], 0)[0], "it lives"
        linux.signal_pidfd(pidfd, signal.SIGTERM)
        assert select.select([pidfd], [], [], 10)[0], "it has ended"
        assert sleeper.wait() == -signal.SIGTERM
        with pytest.raises(ProcessLookupError):
            linux.signal_pidfd(pidfd, signal.SIGTERM)
    finally:
        os.close(pidfd)
    with pytest.raises(ProcessLookupError):
        linux.open_pidfd(sleeper.pid)


def test_a_file_in_memory_has_no_path(linux):
    fd = linux.new_memory(100)
    try:
        assert os.fstat(fd).st_size == 100
        assert str(Path(f"/proc/self/fd/{fd}").readlink()).startswith("/memfd:callboard-child")
        assert not os.get_inheritable(fd)
    finally:
        os.close(fd)


@pytest.mark.timeout(20)
def test_finalizer_may_notify_during_a_notification(monkeypatch):
    def notify(_signal):
        monkeypatch.undo()
        waker.notify()

    waker = Waker()
    monkeypatch.setattr(system.WakeSignal, "notify", notify)
    waker.notify()
    assert system.readable(10.0, waker.fileno())
    waker.close()


def test_waiting_thread_wakes_once_for_many_notifications():
    waker = Waker()
    try:
        assert not system.readable(0.0, waker.fileno())
        for _ in range(10_000):  # more than fit: it neither blocks nor raises
            waker.notify()
        assert system.readable(10.0, waker.fileno()) == {waker.fileno()}
        while system.readable(0.0, waker.fileno()):
            waker.clear()
        waker.notify()
        assert system.readable(10.0, waker.fileno()) == {waker.fileno()}
    finally:
        waker.close()
    waker.notify()


ASKED = {"os", "signal", "socket", "select", "time"}


def questions(source: str) -> list[str]:
    """Return the places where the source probes the system or the Python build."""
    if not re.search(rf"\.platform|attr\(\s*({'|'.join(ASKED)})\b", source):  # parsing all files takes seconds
        return []
    found = []
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Call(func=ast.Name(id="hasattr" | "getattr" as how), args=[ast.Name(id=module), *_]):
                if module in ASKED:
                    found.append(f"{node.lineno}: {how}({module}, ...)")
            case ast.Attribute(attr="platform", value=ast.Name(id="sys")):
                found.append(f"{node.lineno}: sys.platform")
    return found


def test_one_package_knows_what_a_system_lacks():
    files = [path for part in ("core", "actors", "backends", "bootstrap") for path in (ROOT / part).rglob("*.py")]
    found = {str(path.relative_to(ROOT)): asked for path in files if (asked := questions(path.read_text()))}
    assert found["backends/system/__init__.py"], "it looks where the code is"
    assert not {name: asked for name, asked in found.items() if not name.startswith("backends/system/")}


@pytest.mark.parametrize(
    ("source", "found"),
    [
        ("import os\nif hasattr(os, 'fork'): pass", ["2: hasattr(os, ...)"]),
        ("getattr(socket, name, None)", ["1: getattr(socket, ...)"]),
        ("import sys\nx = sys.platform == 'win32'", ["2: sys.platform"]),
        ("getattr(job, 'name', None), sys.path", []),
    ],
)
def test_such_a_question_is_found(source, found):
    assert questions(source) == found
