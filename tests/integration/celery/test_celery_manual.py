"""`callboard celery check`, as the manual shows it."""

from __future__ import annotations

import json
import re
import subprocess
from typing import TYPE_CHECKING

import pytest
from clikit import Place
from manualkit import text_of

if TYPE_CHECKING:
    from pathlib import Path

PAGE = text_of("reference/celery.md:celery-copy")
FILES = {
    "__init__.py": "",
    "celery.py": """
from celery import Celery

app = Celery("shop", broker="redis://localhost:6379/0")
app.conf.task_serializer = "pickle"
""",
    "tasks.py": """
from celery.signals import task_sent
from shop.celery import app


@app.task(bind=True, acks_late=True, time_limit=60)
def charge(self, order_id): ...


@app.task(bind=True)
def pack(self, order_id):
    self.backend.mark_as_done(order_id, None)


@app.task
def send(order_id): ...
""",
}


@pytest.fixture
def shop(tmp_path: Path) -> Place:
    """The folder with the project that the page checks."""
    place = Place(tmp_path)
    folder = place.folder / "shop"
    folder.mkdir()
    for name, text in FILES.items():
        (folder / name).write_text(text.lstrip())
    return place


def block(begin: str) -> str:
    """A block of the page's."""
    found = re.search(rf"{re.escape(begin)}.*?```text\n(.*?)```", PAGE, re.DOTALL)
    assert found, begin
    return found[1]


def test_the_page_shows_the_commands_output(shop: Place):
    done = shop.run("celery", "check", "shop", COLUMNS="110")
    assert (done.out, done.code) == (block("output of: callboard celery check shop"), 1)
    found = json.loads(shop.run("celery", "check", "shop", "--json").out)
    assert (found["tasks"], found["tasks_with_problems"]) == (3, ["shop/tasks.py:9 pack"])
    assert {"path": "shop/tasks.py", "line": 1, "treatment": "differs"}.items() <= found["findings"][-4].items()


def test_the_page_s_command_changes_the_imports(shop: Place):
    (shop.folder / "shop" / "more.py").write_text(
        "import celery\ntry:\n    from celery import group\nfinally: 1\nfrom celery_progress import x\n"
    )
    command = block("In a project, change all modules at once:").replace(" proj ", " shop ")
    subprocess.run(["/bin/sh", "-c", command], cwd=shop.folder, check=True)
    changed = {path.name: path.read_text().splitlines() for path in (shop.folder / "shop").glob("*.py")}
    assert changed["celery.py"][0] == "from callboard.celery import Celery"
    assert changed["tasks.py"][:2] == ["from callboard.celery.signals import task_sent", "from shop.celery import app"]
    assert changed["more.py"] == [
        "from callboard import celery",
        "try:",
        "    from callboard.celery import group",
        "finally: 1",
        "from celery_progress import x",
    ]
    assert shop.run("celery", "check", "nowhere").code == 1
