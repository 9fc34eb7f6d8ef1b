"""`callboard init`: scaffolding for a runnable application."""

from __future__ import annotations

import os
import secrets
import shlex
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import click

from callboard.backends.system import LINUX, WINDOWS, user_name
from callboard.cli import starters
from callboard.cli.options import EXIT_CODES, json_option
from callboard.cli.output import echo, echo_json, hint
from callboard.config.files import OWN_FILE, read_settings
from callboard.config.sources import SETTINGS
from callboard.core.errors import InvalidArgument
from callboard.core.text.printable import printable

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence


@click.command("init", epilog=EXIT_CODES)
@click.argument("folder", default=".", metavar="[FOLDER]")
@click.option("--module", default="jobs", show_default=True, metavar="NAME", help="The module of jobs to write.")
@click.option(
    "--compose",
    is_flag=True,
    help="Write files for containers, instead of a unit for systemd: nodes, and a PostgreSQL that keeps their jobs.",
)
@json_option
def init(folder: str, *, module: str, compose: bool, as_json: bool) -> None:
    """Create starter files: jobs, settings and deployment.

    \b
      callboard init
      callboard init shop --compose

    A file that is there already stays as it is.
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is
    if not module.isidentifier() or module in sys.stdlib_module_names:
        raise InvalidArgument(
            f"--module {module!r}: it has to be a name that Python can import, and not one of Python's own modules"
        )
    path = Path(folder).absolute()
    path.mkdir(parents=True, exist_ok=True)
    files = _Files(path)
    if (path / module).is_dir():
        files.keep(f"{module}/")  # Python would import it, and not a file beside it
    else:
        files.write(f"{module}.py", lambda: starters.MODULE)
    if read_settings(path, SETTINGS).path is None:
        files.write(OWN_FILE, lambda: starters.settings(module))
    else:
        files.keep(OWN_FILE, "there are settings already")
    options = () if module in (read_settings(path, SETTINGS).values.get("app") or ()) else ("--app", module)
    if compose:
        _write_compose(files, options)
    elif LINUX:
        owner = user_name(path.stat().st_uid)  # a node writes there
        files.write(
            "callboard.service", lambda: starters.unit(owner, _for_systemd(path), _program(), options, _reads(path))
        )
    if as_json:
        echo_json({"folder": str(path), "wrote": files.wrote, "kept": files.kept})
        return
    _echo_next(path, options, compose=compose)


class _Files:
    """A file writer that never overwrites."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.wrote: list[str] = []
        self.kept: list[str] = []

    def write(self, name: str, text: Callable[[], str], mode: int = 0o666, needs: str = "") -> None:
        """Create a file. If it exists, leave it, and report if it lacks the text `needs`."""
        path = self._folder / name
        try:
            descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
        except FileExistsError:
            self.keep(name, "it is there already" + ("" if _has(path, needs) else f", and has to get a line {needs}"))
            return
        with os.fdopen(descriptor, "w", encoding="utf-8", newline="\n") as file:
            file.write(text())
        self.wrote.append(name)
        hint(printable(f"wrote {name}"))

    def keep(self, name: str, why: str = "it is there already") -> None:
        """Report that an existing file was left alone."""
        self.kept.append(name)
        hint(printable(f"left {name} alone: {why}"))

    def write_wheel(self) -> None:
        """Write a wheel of the running callboard."""
        from callboard.cli.wheel import NAME, write_wheel  # noqa: PLC0415 - only needed for containers

        wheels = self._folder / "wheels"
        wheels.mkdir(exist_ok=True)
        name = f"wheels/{NAME}"
        try:
            write_wheel(wheels / NAME)
        except FileExistsError:
            self.keep(name)
        else:
            self.wrote.append(name)
            hint(f"wrote {name}")


def _has(path: Path, text: str) -> bool:
    """Return True if the file contains the text. An unreadable file, such as a broken link, does not."""
    try:
        return not text or text in path.read_text(encoding="utf-8", errors="replace")
    except OSError:
        return False


def _write_compose(files: _Files, options: Sequence[str]) -> None:
    from callboard.cli.wheel import NAME  # noqa: PLC0415 - only needed for containers

    needed = f"./wheels/{NAME}[postgresql]"
    files.write("compose.yaml", lambda: starters.COMPOSE)
    files.write("Containerfile", lambda: starters.container(options, wheels=True))
    files.write("requirements.txt", lambda: f"{needed}\n", needs=needed)
    files.write(".env", lambda: f"DB_PASSWORD={secrets.token_hex(16)}\n", 0o600, needs="DB_PASSWORD=")
    files.write(".dockerignore", lambda: starters.IGNORED, needs=".env")
    files.write_wheel()


def _for_systemd(folder: Path) -> str:
    if not str(folder).isprintable():
        raise InvalidArgument(
            f"systemd can't take the folder's name {str(folder)!r}: it has characters that are not printable"
        )
    return str(folder)


def _program() -> str:
    """Return the command that runs this callboard, with systemd's quotes, specifiers and variables escaped."""
    quoted = sys.executable.replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%").replace("$", "$$")
    return f'"{quoted}" -m callboard' if " " in quoted or "\\" in quoted else f"{quoted} -m callboard"


def _reads(folder: Path) -> list[str]:
    """Return the real paths of the folder, Python and callboard: uv and pyenv link to Pythons in a home folder."""
    return [str(Path(path).resolve()) for path in (folder, sys.executable, sys.prefix, sys.base_prefix, __file__)]


def _quoted(path: str) -> str:
    """Quote a path for this system's shell."""
    return subprocess.list2cmdline([path]) if WINDOWS else shlex.quote(path)


def _echo_next(path: Path, options: Sequence[str], *, compose: bool) -> None:
    app = "".join(f" {word}" for word in options)
    lines = [] if path == Path.cwd() else [(f"cd {_quoted(str(path))}", "")]
    if compose:
        lines += [
            ("docker compose up --build --detach", "nodes, and their database"),
            ("docker compose exec node callboard push greet --arg name=Ada", ""),
            ("docker compose exec node callboard events", "the job's output"),
        ]
    else:
        lines += [
            (f"callboard node{app}", "runs jobs until Ctrl-C; --reload restarts it when you save a file"),
            (f"callboard push greet --arg name=Ada{app}", "in another terminal"),
            ("callboard events", "the job's output"),
        ]
        if WINDOWS:
            lines.append(("callboard service install", "to start a node at boot"))
    width = max(len(command) for command, _ in lines)
    echo("Next:")
    for command, what in lines:
        echo(printable(f"  {command:<{width}}  {f'# {what}' if what else ''}".rstrip()))
