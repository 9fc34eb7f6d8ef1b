"""The manual's code runs: blocks become files, scripts and commands, in a folder of their own for each page.

Before a block, `<!-- file: NAME -->` makes a file of it. Other Python blocks are one script a page, in order. Lines of
console blocks that begin with `$` are run after them, but for a node, which is started before and goes on.
Settings of other programs are blocks of their kind (`CONFIGURATION`). `<!-- example: NAME -->` begins a part
that runs as a page of its own.
"""

from __future__ import annotations

import os
import re
import shlex
import signal
import subprocess
import sys
from typing import TYPE_CHECKING

import pytest
from kit import ROOT, eventually
from make_site import manual_pages
from manualkit import MANUAL, Page, examples, read, text_of
from servers import shared

import callboard

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

pytestmark = pytest.mark.slow

TESTED_ELSEWHERE = {
    "tutorial.md",
    "actors.md",
    "durable/durable.md",  # test_docs_durable_functions.py, with the next two
    "durable/sagas.md",
    "reference/durable.md",
    "durable/messages.md:streams",
    "durable/deploys.md:change",  # test_docs_repair.py, with the next
    "durable/deploys.md:repair",
    "integrations/models.md",
    "integrations/alembic.md",  # test_alembic.py
    "integrations/frameworks.md",  # test_web_frameworks.py
    "integrations/http.md",  # test_httpapi_clients.py, with the next
    "reference/web.md",
    "integrations/agents.md",  # test_agents.py, with the next
    "integrations/agents.md:testing-agents",
}
PAGES = [name for file in manual_pages(ROOT) for name in examples(file) if name not in TESTED_ELSEWHERE]
RUN_S = 60


def words(command: str) -> list[str]:
    parts = shlex.split(command, comments=True)
    if parts == ["pip", "install", "."]:  # tests/integration/project/test_wheel.py does
        return [sys.executable, "-c", "import callboard"]
    if parts[0] == "python":
        return [sys.executable, *parts[1:]]
    assert parts[0] == "callboard", command
    return [sys.executable, "-m", "callboard", *parts[1:]]


def run(folder: Path, *command: str) -> str:
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=RUN_S, check=False)
    assert done.returncode == 0, f"{command}\n{done.stdout}\n{done.stderr}"
    return done.stdout


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    for name in list(os.environ):
        if name.startswith(("QUEUE_", "CALLBOARD_STORE")):
            monkeypatch.delenv(name)
    return tmp_path


def lay_out(page: Page, folder: Path) -> None:
    for name, text in page.files.items():
        (folder / name).write_text(text)
    # A program that may start a worker of its own: its modules are imported again by the node.
    (folder / "page.py").write_text(page.script)


@pytest.fixture
def background(folder: Path) -> Iterator[list[subprocess.Popen[bytes]]]:
    started: list[subprocess.Popen[bytes]] = []
    yield started
    for process in started:
        process.send_signal(signal.SIGINT)
    for process in started:
        assert process.wait(RUN_S) == 0, (folder / "node.log").read_text()


def node_leads(folder: Path) -> bool:
    store = callboard.Client(f"sqlite:///{folder}/callboard.db").store
    return bool(store.sessions()) and store.fence().epoch > 0


@pytest.fixture
def database(name: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """For pages whose apps need one."""
    if "DATABASE_URL" not in text_of(name):
        yield
        return
    with shared.database("postgresql", prepare_nothing) as url:
        monkeypatch.setenv("DATABASE_URL", url)
        yield


def prepare_nothing(_url: str) -> None:
    """An empty database."""


@pytest.mark.parametrize("name", PAGES)
@pytest.mark.usefixtures("database")
def test_the_page_s_code_runs(name: str, folder: Path, background: list[subprocess.Popen[bytes]], monkeypatch):
    page = read(name)
    if not page.background:  # the reader has run a node before, or has named a store
        monkeypatch.setenv("CALLBOARD_STORE", "sqlite:///callboard.db")
    lay_out(page, folder)
    for command in page.background:
        with (folder / "node.log").open("wb") as log:
            background.append(subprocess.Popen(words(command), cwd=folder, stdout=log, stderr=log))
        eventually(lambda: node_leads(folder), 30, f"{command} works")
    if page.script:
        run(folder, sys.executable, "page.py")
    for command in page.commands:
        run(folder, *words(command))
    tests = [file for file in page.files if file.startswith("test_")]
    if tests:
        passed = run(folder, sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", *tests)
        assert "3 passed" in passed


def test_the_tables_name_what_there_is():
    text = (MANUAL / "reference/jobs.md").read_text()
    for name in callboard.testing.__all__:
        assert f"`{name}" in text or name in {"InlineQueue", "PushedJob"}, name
    reference = (MANUAL / "reference/settings.md").read_text()
    source = "".join(
        (ROOT / "bootstrap" / name).read_text()
        for name in ("connections/__init__.py", "config/drivers.py", "config/environment_keys.py")
    )
    variables = set(re.findall(r'"(QUEUE_\w+)"', source))
    assert len(variables) >= 9
    for variable in variables:
        assert f"`{variable}`" in reference, variable
