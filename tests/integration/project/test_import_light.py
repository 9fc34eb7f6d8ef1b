"""`import callboard` stays light: no server's client, no ORM, no command line."""

from __future__ import annotations

import subprocess
import sys

import pytest
from heavy_modules import HEAVY


def heavy_after(statement: str) -> set[str]:
    """Which of HEAVY a new interpreter has loaded after the statement."""
    program = f"import sys; {statement}; print(*sys.modules)"
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True, timeout=60)
    return {name.partition(".")[0] for name in done.stdout.split()} & HEAVY


def test_import_callboard_loads_nothing_heavy() -> None:
    assert heavy_after("import callboard") == set()


@pytest.mark.slow
def test_heavy_import_would_be_detected() -> None:
    assert heavy_after("import callboard, sqlalchemy.sql") == {"sqlalchemy"}


def loaded(program: str) -> set[str]:
    """All modules that a new interpreter has loaded after the program."""
    done = subprocess.run(
        [sys.executable, "-c", f"{program}\nimport sys; print(*sys.modules)"],
        capture_output=True,
        text=True,
        check=True,
        timeout=60,
    )
    return set(done.stdout.split())


def test_a_log_in_json_needs_no_structlog() -> None:
    assert "structlog" not in loaded(
        "from callboard.backends.clock import SystemClock; from callboard.runtime.logs import EventLog\n"
        "EventLog('n', SystemClock(), style='json').emit('node', 'node.ready', jobs=1)"
    )


@pytest.mark.ci
def test_a_template_loads_nothing_that_few_jobs_need() -> None:
    """Each page of it that a child touches is that child's own from then on."""
    modules = loaded("import callboard.backends.executors.hosts.fork_server")
    assert "mmap" in modules, "else each child loads it for itself"
    assert not modules & {"hashlib", "pathlib", "callboard.core.workflows.progress", "callboard.core.leader.unroutable"}
