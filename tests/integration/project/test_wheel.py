"""The wheel that users install: everything of callboard is in it, nothing else, and it works without this tree."""

from __future__ import annotations

import importlib.metadata
import json
import shutil
import subprocess
import sys
import sysconfig
import venv
import zipfile
from pathlib import Path

import pytest
from djangokit import environment, running
from kit import ROOT, eventually, require
from packaging.version import Version
from servers.condaforge import conda
from servers.packages import Missing

pytestmark = pytest.mark.slow

FOLDERS = {"bootstrap": "callboard"} | {name: f"callboard/{name}" for name in ("core", "backends", "actors")}
NEWEST = "3.15"
IMPORT_ALL = """
import django, importlib, pkgutil, callboard
from django.conf import settings
settings.configure(SECRET_KEY="x", INSTALLED_APPS=["django.contrib.admin", "django.contrib.auth", "callboard.django",
                                   "django.contrib.contenttypes", "django.contrib.messages"])
django.setup()
assert not callboard.__file__.startswith({tree!r}), callboard.__file__
names = [m.name for m in pkgutil.walk_packages(callboard.__path__, "callboard.")]
elsewhere = ("callboard.backends.system.macos", "callboard.backends.system.windows")  # tests/systems loads these
elsewhere += ("callboard.pydantic_ai", "callboard.agents.pydantic_ai", "callboard.openai_agents")  # and test_agents.py
elsewhere += ("callboard.celery_broker.",)  # they need the package celery
for name in [name for name in names if not name.startswith(elsewhere)]:
    importlib.import_module(name)
print(len(names))
"""


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Built from a copy with what an earlier build of another commit left there."""
    require(Version(importlib.metadata.version("setuptools")) >= Version("77"), "the build backend (make install)")
    source = tmp_path_factory.mktemp("source")
    for folder in FOLDERS:
        shutil.copytree(ROOT / folder, source / folder, ignore=shutil.ignore_patterns("__pycache__"))
    for name in ("setup.cfg", "setup.py", "pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, source)
    old = source / "build" / "lib" / "callboard" / "gone.py"
    old.parent.mkdir(parents=True)
    old.write_text("raise SystemExit('of another commit')\n")
    out = tmp_path_factory.mktemp("wheel")
    command = [sys.executable, "-m", "build", "--wheel", "--no-isolation", "--outdir", str(out), str(source)]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=110)
    assert done.returncode == 0, done.stdout + done.stderr
    assert [path.name for path in old.parent.iterdir()] == ["gone.py"], "nothing is left for a later one"
    (built,) = out.glob("*.whl")
    return built


@pytest.fixture(scope="module")
def python(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Of an empty virtual environment with the wheel; the dependencies are this environment's, by path."""
    where = tmp_path_factory.mktemp("venv")
    venv.create(where, with_pip=False)
    python = where / "bin" / "python"
    command = [sys.executable, "-m", "pip", "--python", str(python), "install", "--quiet", "--no-deps", "--no-index"]
    subprocess.run([*command, str(wheel)], check=True, timeout=110)
    # A path that a .pth adds is not searched for more .pth files, so the tree itself (linked by one) is not seen.
    site = sysconfig.get_path("purelib", "venv", {"base": str(where)})
    (Path(site) / "dependencies.pth").write_text(sysconfig.get_path("purelib") + "\n")
    return python


def test_all_files_of_the_folders_are_in_it_and_nothing_else(wheel: Path) -> None:
    expected = {
        f"{package}/{path.relative_to(ROOT / folder).as_posix()}"
        for folder, package in FOLDERS.items()
        for path in (ROOT / folder).rglob("*")
        if path.is_file() and "__pycache__" not in path.parts
    }
    with zipfile.ZipFile(wheel) as archive:
        names = set(archive.namelist())
    metadata = {name for name in names if name.partition("/")[0].endswith(".dist-info")}
    assert names - metadata == expected
    assert "callboard/py.typed" in names
    assert any(name.endswith("/licenses/LICENSE") for name in metadata)


def test_every_module_can_be_imported(python: Path, tmp_path: Path) -> None:
    command = [str(python), "-c", IMPORT_ALL.format(tree=str(ROOT))]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False, timeout=110)
    assert done.returncode == 0, done.stderr
    assert int(done.stdout) > 20


def test_the_command_is_there(python: Path, tmp_path: Path) -> None:
    for command in ([python.with_name("callboard")], [python, "-m", "callboard"]):
        asked = [*map(str, command), "--help"]
        done = subprocess.run(asked, cwd=tmp_path, capture_output=True, text=True, check=False, timeout=60)
        assert done.returncode == 0, done.stderr
        assert "node" in done.stdout


@pytest.mark.parametrize("checker", [("mypy", "--strict", "--python-executable"), ("pyright", "--pythonpath")])
def test_type_checkers_see_its_types(checker: tuple[str, ...], python: Path, tmp_path: Path) -> None:
    shutil.copy(ROOT / "tests/integration/project/typed_program.py", tmp_path / "program.py")
    # Strict, as mypy; that one's marks are its own.
    (tmp_path / "pyrightconfig.json").write_text(
        json.dumps(
            {
                "typeCheckingMode": "strict",
                "enableTypeIgnoreComments": False,
                "reportUnnecessaryTypeIgnoreComment": True,
            }
        )
    )
    command = [sys.executable, "-m", *checker, str(python), "program.py"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False, timeout=110)
    assert done.returncode == 0, done.stdout + done.stderr


def test_app_missing_from_the_environment_is_reported(python: Path, tmp_path: Path) -> None:
    (tmp_path / "shop.py").write_text("import nobody_has_this\n")

    def output() -> str:
        command = [str(python), "-m", "callboard", "run", "any", "--app", "shop"]
        return subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False, timeout=60).stderr

    assert "nobody_has_this" in output()
    assert "an environment of its own" not in output()
    receipt = python.parents[1] / "pipx_metadata.json"
    receipt.touch()
    try:
        assert "install it beside your app's packages" in output()
    finally:
        receipt.unlink()


@pytest.mark.timeout(300)
def test_the_newest_python_installs_it_and_runs_what_init_writes(wheel: Path, tmp_path: Path) -> None:
    try:
        base = conda("python", NEWEST, "python")["python"]
    except Missing as error:
        require(None, str(error))
    env = environment(PYTHONPATH="")

    def run(*command: object) -> str:
        done = subprocess.run(
            [*map(str, command)], cwd=tmp_path, env=env, capture_output=True, text=True, check=False, timeout=200
        )
        assert done.returncode == 0, done.stdout + done.stderr
        assert "Warning" not in done.stderr
        return done.stdout

    run(base, "-m", "venv", "--without-pip", tmp_path / "venv")
    python = tmp_path / "venv" / "bin" / "python"
    install = [sys.executable, "-m", "pip", "--python", python, "install", "--quiet", "--no-deps"]
    run(*install, "--require-hashes", "-r", ROOT / "requirements" / "base.txt")
    run(*install, "--no-index", wheel)
    callboard = python.with_name("callboard")
    run(callboard, "init")
    with running(str(callboard), "node", folder=tmp_path, env=env, log="node.log") as node:
        pushed = run(callboard, "push", "greet", "--arg", "name=Ada").strip()
        eventually(lambda: json.loads(run(callboard, "job", pushed, "--json"))["state"] == "completed", 60, "Ada's job")
    assert node.returncode == 0
    assert "Warning" not in (tmp_path / "node.log").read_text()
