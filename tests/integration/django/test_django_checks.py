"""callboard.django within Django's own tests: what is in django_site/checks_*.py, on each Django and database."""

from __future__ import annotations

import subprocess
from typing import TYPE_CHECKING

import pytest
from djangokit import DJANGOS, SITE, environment, python_of
from servers import shared

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.slow

RUN_S = 200.0
CHECKS_MIN = 30


@pytest.mark.timeout(600)  # the first one may install Django 5.2
@pytest.mark.parametrize(
    ("django", "kind"),
    [
        pytest.param("6", "sqlite", marks=pytest.mark.commit),
        ("5.2", "sqlite"),
        *((django, "postgresql") for django in DJANGOS),
        ("6", "mysql"),
    ],
)
def test_all_checks_pass(django: str, kind: str, tmp_path: Path):
    python = python_of(django)
    url = "sqlite://" if kind == "sqlite" else shared.url(kind)
    env = environment(DATABASE=url, FOLDER=str(tmp_path), DJANGO_SETTINGS_MODULE="site_settings")
    env["PYTHONPATH"] += f":{SITE}"
    name = f"test_{tmp_path.name}"[:60].lower().replace("-", "_")
    env["TEST_DATABASE"] = name
    command = [python, "-m", "django", "test", "--noinput", "-p", "checks_*.py", "-t", str(SITE), str(SITE)]
    done = subprocess.run(command, cwd=tmp_path, env=env, capture_output=True, text=True, timeout=RUN_S, check=False)
    assert done.returncode == 0, done.stderr
    ran = int(done.stderr.partition("Ran ")[2].partition(" ")[0])
    assert ran >= CHECKS_MIN, done.stderr
