"""docs/integrations/django.md as its reader does it: a new project, three lines, one command; asked through HTTP."""

from __future__ import annotations

import re
import subprocess
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING, NamedTuple

import httpx
import pytest
import servers
from djangokit import DJANGOS, environment, python_of, running
from kit import ROOT, eventually
from servers import shared
from servers.process import free_port
from sqlalchemy.engine import make_url

import callboard

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

pytestmark = pytest.mark.slow

PAGE = (ROOT / "docs" / "integrations/django.md").read_text()
WAIT_S = 100.0
TASKS = 500
TOKEN = "t" * 32  # Django wants the same in a cookie and a header
MODELS = """
from django.db import models


class Order(models.Model):
    item = models.CharField(max_length=100)
    state = models.CharField(max_length=10, default="new")
"""
MORE_VIEWS = """

@transaction.atomic
def fail(request):
    Order.objects.create(item="never")
    pack.enqueue(0)
    raise RuntimeError("the request fails after it has pushed")
"""
MORE_TASKS = """

@task(max_attempts=100, retry_after=0.5)
def count(number):
    return Order.objects.count() + number
"""
URLS = """
from django.contrib import admin
from django.urls import path
from orders import views

urlpatterns = [path("admin/", admin.site.urls), path("buy", views.buy), path("fail", views.fail),
               path("look/<task_id>", views.look)]
"""


def block(name: str) -> str:
    """A file of the page's."""
    found = re.search(rf"<!-- file: {re.escape(name)} -->\n```python\n(.*?)```", PAGE, re.DOTALL)
    assert found, name
    return found[1]


class Project(NamedTuple):
    folder: Path
    python: str
    port: int

    def manage(self, *args: str, code: int = 0) -> str:
        done = subprocess.run(
            [self.python, "manage.py", *args],
            cwd=self.folder,
            env=environment(),
            text=True,
            capture_output=True,
            timeout=WAIT_S,
            check=False,
        )
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    @contextmanager
    def serving(self) -> Iterator[httpx.Client]:
        """`runserver`, and a client who has its token."""
        command = (self.python, "manage.py", "runserver", "--noreload", str(self.port))
        with (
            running(*command, folder=self.folder, env=environment(), log="web.log"),
            httpx.Client(
                base_url=f"http://127.0.0.1:{self.port}",
                cookies={"csrftoken": TOKEN},
                headers={"X-CSRFToken": TOKEN},
                timeout=WAIT_S,
            ) as client,
        ):
            eventually(lambda: answers(client), WAIT_S, "the server answers")
            yield client

    @contextmanager
    def node(self, *args: str) -> Iterator[subprocess.Popen[bytes]]:
        command = (self.python, "manage.py", "callboard", "node", *args)
        with running(*command, folder=self.folder, env=environment(), log="node.log") as process:
            yield process


def answers(client: httpx.Client) -> bool:
    try:
        return client.get("/admin/login/").status_code == 200
    except httpx.TransportError:
        return False


def started(folder: Path, django: str, database: str = "") -> Project:
    """`startproject` and `startapp`, then what the page says."""
    project = Project(folder, python_of(django), free_port())
    subprocess.run(
        [project.python, "-m", "django", "startproject", "shop", "."], cwd=folder, env=environment(), check=True
    )
    project.manage("startapp", "orders")
    lines = block("settings.py")
    if database:
        url = make_url(database)
        given = {
            "ENGINE": f"django.db.backends.{url.drivername}",
            "NAME": url.database,
            "USER": url.username,
            "PASSWORD": url.password,
            "HOST": url.host,
            "PORT": url.port,
            "CONN_MAX_AGE": 60,
        }
        lines = lines.replace(lines.splitlines()[-1], f'DATABASES["default"] = {given!r}')
        if url.drivername == "mysql":
            lines += "\nimport pymysql\npymysql.install_as_MySQLdb()\n"
    with (folder / "shop" / "settings.py").open("a") as file:
        file.write(f'\nINSTALLED_APPS += ["orders"]\n{lines}')
    for name, text in {
        "models.py": MODELS,
        "tasks.py": block("tasks.py") + MORE_TASKS,
        "tests.py": block("tests.py"),
        "views.py": block("views.py") + MORE_VIEWS,
    }.items():
        text = text if django == "6" else text.replace("from django.tasks", "from django_tasks")  # noqa: PLW2901
        (folder / "orders" / name).write_text(text)
    (folder / "shop" / "urls.py").write_text(URLS)
    project.manage("makemigrations", "orders")
    project.manage("migrate")
    return project


def nothing(_url: str) -> None:
    """An empty database."""


@pytest.mark.timeout(600)  # the first one may install Django 5.2
@pytest.mark.parametrize(
    ("django", "kind"), [*((django, kind) for django in DJANGOS for kind in ("sqlite", "postgresql")), ("6", "mysql")]
)
def test_three_lines_and_a_command_run_a_task(django: str, kind: str, tmp_path: Path):
    with ExitStack() as ending:
        url = ending.enter_context(shared.database(kind, nothing)) if kind != "sqlite" else ""
        project = started(tmp_path, django, url)
        client = ending.enter_context(project.serving())
        assert client.post("/fail").status_code == 500
        bought = client.post("/buy", data={"item": "tea"}).json()
        assert client.get(f"/look/{bought['task']}").json() == {"status": "READY", "said": ""}
        assert [name for name in ("packed", "pack") if name in project.manage("callboard", "jobs")] == ["pack"]
        ending.enter_context(project.node())
        eventually(
            lambda: (
                client.get(f"/look/{bought['task']}").json()
                == {"status": "SUCCESSFUL", "said": f"order {bought['order']} is packed"}
            ),
            WAIT_S,
            "the task has run",
        )
        listed = project.manage("callboard", "jobs", "--json")
        assert listed.count('"orders.tasks.pack"') == 1, "the request that failed left no job"
        assert "Ran 2 tests" in project.manage("test")


@pytest.mark.timeout(600)
@pytest.mark.parametrize("django", DJANGOS)
def test_postgresql_restarted_costs_retries_and_no_failure(django: str, tmp_path: Path):
    push = f"from orders.tasks import count\nfor number in range({TASKS}): count.enqueue(number)"
    with servers.postgresql(durable=True) as server:
        project = started(tmp_path, django, server.url)
        queue = callboard.connect(server.url)
        with project.node("--no-reload"):
            project.manage("shell", "-c", push)
            eventually(lambda: completed(queue) > TASKS // 10, WAIT_S, "some have run")
            server.kill()
            server.start()
            eventually(lambda: completed(queue) == TASKS, WAIT_S, "all have run")
        queue.close()


def completed(queue: callboard.Queue) -> int:
    """Tasks that have run; none has failed."""
    try:
        (counts,) = queue.store.counts()
    except callboard.StoreUnavailable:
        return 0
    assert counts.failed == 0
    return counts.completed


def test_hints_and_env_files_work_with_manage_py(tmp_path: Path):
    project = started(tmp_path, "6")
    said = project.manage("callboard", "worker", "--settings", "shop.settings", code=2)
    assert "`python manage.py callboard --settings=shop.settings node --app MODULE`" in said
    (tmp_path / ".env").write_text("CALLBOARD_STORE=sqlite:///other.db\nSHOP_SECRET=1\n")
    said = project.manage("callboard", "status", "--env-file", ".env", code=3)
    assert "other.db" in said
    assert "had read settings.py before --env-file set SHOP_SECRET:" in said
