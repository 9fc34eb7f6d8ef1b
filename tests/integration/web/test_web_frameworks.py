"""The manual's page on web frameworks, as its readers use it: each one's server, its node, and HTTP."""

from __future__ import annotations

import re
import shlex
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import TYPE_CHECKING

import httpx
import pytest
from djangokit import environment, python_with, running
from kit import eventually, require
from manualkit import text_of
from servers.process import free_port

import callboard

if TYPE_CHECKING:
    from pathlib import Path

WAIT_S = 60.0
ORDERS = 20
FILE = re.compile(r"<!-- file: (\S+) -->\n```\w+\n(.*?)^```$", re.DOTALL | re.MULTILINE)
COMMAND = re.compile(r"^(?:callboard|uvicorn|flask|curl) .*$", re.MULTILINE)
SERVERS = ("uvicorn", "flask --app shop run")
PAGES = text_of("integrations/frameworks.md") + text_of("../examples/frameworks/README.md")
SECTIONS = dict(re.findall(r"^## ([^\n]*)\n(.*?)(?=^## |\Z)", PAGES, re.DOTALL | re.MULTILINE))
READS = {
    "fastapi": ("FastAPI", "Tests"),
    "starlette": ("FastAPI", "Starlette", "Tests"),
    "litestar": ("Litestar", "Tests"),
    "flask": ("Flask", "Flask with an application factory"),
}
"""The sections behind the common one; a later file takes the place of an earlier one of its name."""
FAILS = {
    "fastapi": """
from web import *

@app.post("/fail")
async def fail(session: Database, queue: Queue):
    await queue.apush(pack.bind(1), connection=session)
    raise RuntimeError("after the push")
""",
    "starlette": """
from web import *

async def fail(request):
    async with Session.begin() as session:
        await request.state.queue.apush(pack.bind(1), connection=session)
        raise RuntimeError("after the push")

app.add_route("/fail", fail, ["POST"])
""",
    "litestar": """
from web import *

@post("/fail")
async def fail(db_session: NamedDependency[AsyncSession], queue: NamedDependency[callboard.Queue]) -> None:
    await queue.apush(pack.bind(1), connection=db_session)
    raise RuntimeError("after the push")

app.register(fail)
""",
    "flask": """
from shop import *

@app.post("/fail")
def fail():
    callboard.driver().push(pack.bind(1), connection=db.session)
    raise RuntimeError("after the push")
""",
}
"""A request more, for each framework."""


def python_for(name: str) -> str:
    return python_with("litestar") if name == "litestar" else sys.executable


def lay_out(name: str, folder: Path) -> list[str]:
    """Its files, and the commands that it names."""
    text = "".join(SECTIONS[heading] for heading in ("In every framework", *READS[name]))
    if name in {"starlette", "litestar"}:
        (module,) = re.findall(rf"from `({name}\.\w+)`", text)
        text = text.replace("from fastapi.testclient import", f"from {module} import")
    for file, content in FILE.findall(text):
        (folder / file).write_text(content)
    (folder / "failing.py").write_text(FAILS[name])
    commands = COMMAND.findall(text)
    if name == "flask":
        *common, create, serve = commands
        return [create, *(serve if command.startswith("uvicorn") else command for command in common)]
    return commands


def words(command: str, python: str, port: int) -> list[str]:
    """As this test runs it: on a port of its own, and with a request that fails."""
    command = re.sub(r":\d{4}/", f":{port}/", command)
    parts = shlex.split(command, comments=True)
    if parts[0] == "curl":
        return [*parts, "--silent", "--show-error", "--fail"]
    if command.startswith(SERVERS):
        parts = [re.sub("^(web|shop)(:app)?$", r"failing\2", part) for part in parts] + ["--port", str(port)]
    return [python, "-m", *parts]


def run(command: list[str], folder: Path) -> str:
    done = subprocess.run(
        command, cwd=folder, env=environment(), capture_output=True, text=True, timeout=WAIT_S, check=False
    )
    assert done.returncode == 0, f"{command}\n{done.stdout}\n{done.stderr}"
    return done.stdout


def answers(client: httpx.Client) -> bool:
    try:
        client.get("/")
    except httpx.TransportError:
        return False
    return True


@pytest.mark.slow
@pytest.mark.timeout(400)  # the first run installs Litestar
@pytest.mark.parametrize("name", FAILS)
def test_each_order_commits_with_its_job(name, tmp_path):
    require(shutil.which("curl"), "curl")
    python, port = python_for(name), free_port()
    commands = lay_out(name, tmp_path)
    with ExitStack() as ending:
        client = ending.enter_context(httpx.Client(base_url=f"http://127.0.0.1:{port}", timeout=WAIT_S))
        for command in commands:
            one = words(command, python, port)
            if command.startswith((*SERVERS, "callboard node")):
                ending.enter_context(running(*one, folder=tmp_path, env=environment(), log=f"{one[2]}.log"))
                eventually(lambda: answers(client), WAIT_S, "the server answers")
            else:
                run(one, tmp_path)
        with ThreadPoolExecutor(4) as customers:
            ids = list(
                customers.map(lambda _: client.post("/orders", json={"item": "tea"}).json()["order"], range(ORDERS))
            )
        assert len(set(ids)) == ORDERS
        for order in [1, *ids]:
            eventually(
                lambda order=order: client.get(f"/orders/{order}").json()["state"] == "packed", WAIT_S, "it is packed"
            )
        assert client.post("/fail").status_code == 500
    (database,) = tmp_path.rglob("shop.db")
    queue = callboard.connect(f"sqlite:///{database}")
    assert [job.state for job in queue.jobs()] == ["completed"] * (1 + ORDERS)
    queue.close()


@pytest.mark.slow
@pytest.mark.timeout(400)
@pytest.mark.parametrize("name", FAILS)
def test_the_page_s_own_tests_pass(name, tmp_path):
    lay_out(name, tmp_path)
    tests = [python_for(name), "-m", "pytest", "-q", "-p", "no:cacheprovider", "test_shop.py"]
    assert "1 passed" in run(tests, tmp_path)


@pytest.mark.ci
def test_node_imports_the_module_for_an_app_factory(tmp_path):
    lay_out("flask", tmp_path)
    run([sys.executable, "-c", "import nodes"], tmp_path)
