"""`callboard service`, under Wine: on a real Windows it would need an administrator and his password."""

from __future__ import annotations

import subprocess
import uuid

import pytest
from laptop import WAIT_S, eventually, laptop  # noqa: F401 - a fixture


def under_wine():
    import ctypes  # noqa: PLC0415 - with what only Windows has

    return hasattr(ctypes, "WinDLL") and hasattr(ctypes.WinDLL("ntdll"), "wine_get_version")


pytestmark = pytest.mark.skipif(not under_wine(), reason="only Wine starts a service without a password")


def sc(*words):
    return subprocess.run(["sc.exe", *words], capture_output=True, text=True, check=False, timeout=WAIT_S).returncode


def test_a_service_runs_jobs_and_lets_them_end_when_it_is_stopped(laptop):
    name = f"callboard-{uuid.uuid4().hex[:8]}"
    assert "callboard.toml" in laptop.run("callboard service install --name", name, code=2)
    laptop.write("callboard.toml", 'app = ["jobs"]\nexecutor = "thread"\n')
    laptop.run("callboard service install --name", name)
    try:
        assert "already" in laptop.run("callboard service install --name", name, code=1)
        assert sc("start", name) == 0
        job = laptop.run("callboard push until_stop").split()[0]
        eventually((laptop.folder / "begun").exists, "the job runs")
    finally:
        laptop.run("callboard service remove --name", name)
    assert laptop.queue().result(job, timeout=WAIT_S) == "saved"
    eventually(lambda: "node.stopped" in (laptop.folder / f"{name}.log").read_text(encoding="utf-8"), "it has stopped")
    eventually(lambda: sc("query", name), "it is gone")
    assert "there is no service" in laptop.run("callboard service remove --name", name, code=2)
