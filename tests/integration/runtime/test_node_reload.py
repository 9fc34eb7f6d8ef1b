"""`callboard node --reload`: real edits, each followed by a new node."""

from __future__ import annotations

import os
import py_compile
import signal
import subprocess
import sys

import pytest
from clikit import Place
from kit import eventually

import callboard
from callboard.runtime.reload import folders_of

REAL = ("-m", "callboard")
WAIT_S = 60.0
FRESH = """
@callboard.job(max_attempts=1)
def version():
    return {}
"""


@pytest.fixture
def place(tmp_path):
    return Place(tmp_path)


def edit(place, text):
    """Save the app as an editor does: a new file in the old one's place."""
    new = place.folder / "shop.py.new"
    new.write_text(text)
    new.replace(place.folder / "shop.py")


def lives(node, count):
    eventually(
        lambda: sum(event["event"] == "node.ready" for event in node.events) >= count,
        WAIT_S,
        f"{count} nodes were ready",
    )


def logged(node, text):
    eventually(lambda: any(text in line for line in node.other), WAIT_S, f"it says {text!r}")


@pytest.mark.slow
def test_each_saved_change_is_served_by_a_new_node(place):
    app = (place.folder / "shop.py").read_text()
    with place.node("--reload", program=REAL) as node:
        queue = callboard.connect(f"sqlite:///{place.folder}/callboard.db")
        running = place.push("wait_for", "--arg", "path=go")
        eventually((place.folder / "go.started").exists, WAIT_S, "the job runs")
        edit(place, app + FRESH.format(1))
        logged(node, "shop.py changed: the node stops and starts again")
        node.wait_event("node.signal")
        (place.folder / "go").touch()
        assert queue.result(running, timeout=WAIT_S) is None
        assert (place.folder / "go.started").read_text() == "x", "it has finished, and not begun again"
        lives(node, 2)
        assert queue.result(place.push("version"), timeout=WAIT_S) == 1

        edit(place, app + "def broken(:\n")
        logged(node, "SyntaxError")
        logged(node, "It starts again when a file changes")
        edit(place, app + FRESH.format(2))
        lives(node, 3)
        assert queue.result(place.push("version"), timeout=WAIT_S) == 2

        (place.folder / "callboard.toml").write_text('queues = ["default:1", "more:1"]\n')
        logged(node, "callboard.toml changed")
        lives(node, 4)
        node.signal(signal.SIGINT)
        assert node.wait() == 0
        assert node.events[-1]["event"] == "node.stopped"
        queue.close()


@pytest.mark.slow
def test_a_change_of_the_same_size_within_the_same_second_is_served(place):
    """Python tells by size and whole seconds whether what it has compiled is still good."""
    app, path = (place.folder / "shop.py").read_text(), place.folder / "shop.py"
    edit(place, app + FRESH.format(1))
    before = path.stat()
    py_compile.compile(path, doraise=True)
    with place.node("--reload", program=REAL) as node:
        queue = callboard.connect(f"sqlite:///{place.folder}/callboard.db")
        assert queue.result(place.push("version"), timeout=WAIT_S) == 1
        new = place.folder / "shop.py.new"
        new.write_text(app + FRESH.format(2))
        os.utime(new, ns=(before.st_atime_ns, before.st_mtime_ns))
        new.replace(path)
        lives(node, 2)
        assert queue.result(place.push("version"), timeout=WAIT_S) == 2
        queue.close()


def test_without_the_extra_it_names_it(place):
    (place.folder / "watchfiles.py").write_text("raise ImportError('none')")
    done = subprocess.run(
        [sys.executable, *REAL, "node", "--reload", "--app", "shop"],
        cwd=place.folder,
        env=place.env,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 2
    assert "error: --reload needs watchfiles, which is not installed: pip install 'watchfiles>=" in done.stderr


def test_an_app_is_watched_wherever_its_files_are(place, tmp_path_factory, monkeypatch):
    elsewhere = tmp_path_factory.mktemp("elsewhere")
    (elsewhere / "reload_whole").mkdir()
    (elsewhere / "reload_whole" / "__init__.py").touch()
    (elsewhere / "reload_parts" / "jobs").mkdir(parents=True)  # a package without __init__.py
    monkeypatch.syspath_prepend(str(elsewhere))
    monkeypatch.chdir(place.folder)
    app = ["shop", "reload_whole.jobs", "reload_parts.jobs", "nowhere.jobs", str(elsewhere / "scripts" / "jobs.py")]
    assert folders_of(app) == (
        place.folder,
        elsewhere / "reload_whole",
        elsewhere / "reload_parts",
        elsewhere / "scripts",
    )
