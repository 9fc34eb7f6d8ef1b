"""`callboard init`: what it writes runs as it is, and nothing that was there is lost."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import sysconfig
import zipfile
from contextlib import contextmanager
from pathlib import Path

import pytest
from clikit import NodeProcess, Place
from kit import ROOT, family, require
from servers import shared

import callboard
from callboard.cli import init, starters
from callboard.cli.wheel import write_wheel
from callboard.config.stores import migrate_store


@pytest.fixture
def place(tmp_path):
    made = Place(tmp_path)
    (tmp_path / "shop.py").unlink()
    return made


def files_of(folder):
    return {path.name: path.read_text() for path in folder.iterdir() if path.is_file()}


@contextmanager
def running(node):
    try:
        node.wait_event("node.ready")
        yield node
        assert node.stop() == 0
    finally:
        node.close()


@pytest.mark.slow
def test_generated_project_runs_unchanged(place):
    output = place.run("init")
    assert output.code == 0, output
    assert sorted(files_of(place.folder)) == ["callboard.service", "callboard.toml", "jobs.py"]
    commands = [line.partition("#")[0].split()[1:] for line in output.out.splitlines()[1:]]
    assert commands[0] == ["node"]
    with running(NodeProcess(place.folder, (), place.env)):
        by_command = place.ok(*commands[1]).strip()
        program = subprocess.run(
            [sys.executable, "jobs.py"],
            cwd=place.folder,
            env=place.env,
            capture_output=True,
            text=True,
            check=True,
            timeout=60,
        )
        queue = callboard.connect(f"sqlite:///{place.folder}/callboard.db")
        assert queue.results([by_command, program.stdout.strip()], timeout=20) == ["hello, Ada"] * 2
        queue.close()
        assert "hello, Ada" in place.ok(*commands[2])


@pytest.mark.slow
def test_the_unit_s_command_starts_a_node_and_systemd_takes_it(place):
    folder = place.folder / "a shop"
    place.ok("init", str(folder))
    unit = folder / "callboard.service"
    (command,) = re.findall(r"(?m)^ExecStart=(.*)$", unit.read_text())
    python, *words = shlex.split(command.replace("%H", "web-1"))
    assert python == sys.executable
    assert words[2:3] == ["node"]
    with running(NodeProcess(folder, tuple(words[3:]), place.env, program=tuple(words[:2]))) as node:
        assert node.wait_event("node.ready")["node"] == "web-1"
    require(shutil.which("systemd-analyze"), "systemd-analyze")
    done = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", str(unit)], capture_output=True, text=True, timeout=60, check=False
    )
    assert [line for line in done.stderr.splitlines() if "callboard" in line] == []


@pytest.mark.parametrize(
    ("base", "hidden"),
    [
        ("/usr", "yes"),
        ("/srv/home/python", "yes"),
        ("/home/ada/.local/share/uv/python/cpython-3.13", "no"),
        ("/root/.pyenv/versions/3.13.0", "no"),
    ],
)
def test_the_unit_s_node_sees_a_home_where_its_python_is_there(base, hidden, monkeypatch):
    folder = Path("/srv/shop")
    monkeypatch.setattr(sys, "base_prefix", base)
    monkeypatch.setattr(sys, "prefix", "/srv/shop/venv")
    monkeypatch.setattr(sys, "executable", "/srv/shop/venv/bin/python")
    monkeypatch.setattr(init, "__file__", "/srv/shop/venv/lib/callboard/cli/init.py")
    text = starters.unit("shop", str(folder), init._program(), (), init._reads(folder))
    assert f"\nProtectHome={hidden}\n" in text


@pytest.mark.slow
def test_nothing_that_is_there_is_written_over(place):
    mine = {"jobs.py": "mine", ".env": "MINE=1", "requirements.txt": "mine", "Containerfile": "FROM mine"}
    for name, text in mine.items():
        (place.folder / name).write_text(text)
    (place.folder / "compose.yaml").symlink_to(place.folder / "elsewhere.yaml")
    output = place.run("init", "--compose", "--json")
    assert set(output.json["kept"]) == {*mine, "compose.yaml"}
    assert files_of(place.folder).items() >= mine.items()
    assert not (place.folder / "elsewhere.yaml").exists()
    assert "has to get a line DB_PASSWORD=" in output.err
    assert "has to get a line ./wheels/callboard-" in output.err
    before = files_of(place.folder)
    assert place.run("init", "--compose", "--json").json["wrote"] == []
    assert files_of(place.folder) == before


def test_init_fits_a_project_with_settings_and_a_package_of_that_name(place):
    (place.folder / "pyproject.toml").write_text('[tool.callboard]\napp = ["other"]\n')
    (place.folder / "jobs").mkdir()
    output = place.run("init")
    assert sorted(files_of(place.folder)) == ["callboard.service", "pyproject.toml"]
    assert "left jobs/ alone" in output.err
    assert "callboard node --app jobs" in output.out
    assert "node --node-id %H --app jobs --stop-grace" in (place.folder / "callboard.service").read_text()
    for name in ("my-jobs", "json", "a.b"):
        output = place.run("init", "--module", name)
        assert (output.code, "Python" in output.err) == (2, True)


@pytest.mark.slow
def test_the_image_s_node_runs_as_any_user_on_a_read_only_root(place):
    """No engine is needed: namespaces make of the files what one would."""
    require(os.geteuid() == 0 and shutil.which("unshare") and shutil.which("setpriv"), "root, unshare and setpriv")
    app, root, own = (place.folder / name for name in ("app", "root", "own"))
    place.ok("init", str(app), "--compose")
    assert (app / ".env").stat().st_mode & 0o777 == 0o600
    root.mkdir()
    with zipfile.ZipFile(next((app / "wheels").iterdir())) as wheel:
        wheel.extractall(own)
    lines = dict(re.findall(r"(?m)^(ENTRYPOINT|CMD|ENV) (.*)$", (app / "Containerfile").read_text()))
    assert json.loads(lines["ENTRYPOINT"]) == ["callboard"]
    with shared.database("postgresql", migrate_store) as url:
        env = [
            *shlex.split(lines["ENV"]),
            "PATH=/opt/python/bin",
            "LD_LIBRARY_PATH=/opt/python/lib",
            "PYTHONPATH=/opt/own:/opt/site",
            f"CALLBOARD_STORE={url}",
        ]
        unshare = [
            "unshare",
            "--mount",
            "--pid",
            "--fork",
            "--kill-child",
            "sh",
            str(ROOT / "tests/support/containerbox.sh"),
            *map(str, (root, app, sys.base_prefix, sysconfig.get_path("purelib"), own)),
            "setpriv",
            "--reuid",
            "54321",
            "--regid",
            "0",
            "--clear-groups",
            "--no-new-privs",
            "env",
            "-i",
            "--chdir=/srv/myapp",
            *env,
            f"python{sys.version_info[0]}.{sys.version_info[1]}",
            "-m",
            "callboard",
            *json.loads(lines["CMD"]),
        ]
        engine = subprocess.Popen(unshare, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
        try:
            pushed = place.ok("push", "greet", "--arg", "name=Ada", "--app", str(app / "jobs.py"), CALLBOARD_STORE=url)
            queue = callboard.connect(url)
            assert queue.result(pushed.strip(), timeout=30) == "hello, Ada"
            queue.close()
        finally:
            for pid in family(engine.pid)[1:2]:  # the first process of the box: with it all others end
                os.kill(pid, signal.SIGTERM)
            _, output = engine.communicate(timeout=60)
        assert engine.returncode == 0, output


@pytest.mark.slow
def test_the_wheel_is_whole(tmp_path, monkeypatch):
    (leftover := tmp_path / "callboard.egg-info").mkdir()  # as `pip install .` leaves it in a checkout
    (leftover / "PKG-INFO").write_text("Name: callboard\nVersion: 0\n")
    monkeypatch.syspath_prepend(tmp_path)
    write_wheel(tmp_path / "callboard-0-py3-none-any.whl")
    with zipfile.ZipFile(tmp_path / "callboard-0-py3-none-any.whl") as archive:
        assert archive.testzip() is None
        names = archive.namelist()
        (record,) = (name for name in names if name.endswith("/RECORD"))
        listed = [line.partition(",")[0] for line in archive.read(record).decode().splitlines()]
    assert sorted(listed) == sorted(names)
    assert any(name.endswith(".dist-info/METADATA") for name in names)
    with pytest.raises(FileExistsError):
        write_wheel(tmp_path / "callboard-0-py3-none-any.whl")
