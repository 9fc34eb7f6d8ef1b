"""A run of several processes has one server of a kind for all of them, and leaves none; and it collects first."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from kit import ROOT, eventually

pytestmark = pytest.mark.slow

TESTS = """
from pathlib import Path
from servers import shared

def test_{name}():
    with shared.redis_database() as address:
        Path("{name}.told").write_text(shared.url("redis"))
        assert address
"""
RUN_S = 100


def test_two_processes_share_a_server_that_ends_with_the_run(tmp_path: Path) -> None:
    for name in ("one", "two"):
        (tmp_path / f"test_{name}.py").write_text(TESTS.format(name=name))
    (tmp_path / "conftest.py").write_text((ROOT / "tests" / "conftest.py").read_text())
    output = _run(tmp_path, "-n", "2", "--dist", "loadfile")
    assert "2 passed" in output
    one, two = ((tmp_path / f"{name}.told").read_text() for name in ("one", "two"))
    assert one == two
    eventually(lambda: not _running(one), 5, "the server has ended")


def test_a_kind_that_cannot_be_had_fails_the_test_that_asks(tmp_path: Path) -> None:
    (tmp_path / "conftest.py").write_text((ROOT / "tests" / "conftest.py").read_text())
    asking = TESTS.format(name="it").replace("redis_database()", "database('nonesuch', print)")
    (tmp_path / "test_it.py").write_text(asking)
    assert "has ended" in _run(tmp_path, "-n", "1", code=1)


def test_a_file_that_cannot_be_imported_ends_the_run_before_it_begins(tmp_path: Path) -> None:
    (tmp_path / "conftest.py").write_text((ROOT / "tests" / "conftest.py").read_text())
    (tmp_path / "test_broken.py").write_text("import nonesuch")
    (tmp_path / "test_it.py").write_text(TESTS.format(name="it"))
    assert "No module named 'nonesuch'" in _run(tmp_path, "-n", "1", code=pytest.ExitCode.INTERRUPTED)
    assert not (tmp_path / "it.told").exists()


def _run(folder: Path, *arguments: str, code: int = 0) -> str:
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join([str(ROOT / "tests"), *sys.path])}
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", *arguments]
    ran = subprocess.run(
        command, cwd=folder, env=environment, capture_output=True, text=True, timeout=RUN_S, check=False
    )
    assert ran.returncode == code, ran.stdout + ran.stderr
    return ran.stdout + ran.stderr


def _running(url: str) -> bool:
    port = url.rpartition(":")[2].partition("/")[0]
    found = [entry for entry in Path("/proc").glob("[0-9]*/cmdline") if _read(entry).startswith(b"redis-server")]
    return any(f":{port}".encode() in _read(entry) for entry in found)


def _read(entry: Path) -> bytes:
    try:
        return entry.read_bytes()
    except OSError:
        return b""
