"""`manage.py callboard ...`: callboard's commands, by the settings of the project."""
# Django has no types:
# mypy: disable-error-code="import-untyped,misc"
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

import argparse
import os
import shlex
import sys
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click
from django.apps import apps
from django.conf import settings
from django.core.management.base import BaseCommand, CommandError
from django.utils.autoreload import get_child_arguments

from callboard.cli.env_file import load_env_files, without_env_files
from callboard.cli.main import COMMANDS, fail, main, run, summary
from callboard.cli.output import hint
from callboard.cli.program import hints_with
from callboard.core.errors import StoreUnavailable, UsageError
from callboard.django import conf
from callboard.django.apps import make_tables
from callboard.runtime.watched import obey

if TYPE_CHECKING:
    from collections.abc import Sequence

_OF_DJANGO: Final = ("--settings", "--pythonpath")
"""Options common to Django commands, which Django has already handled."""
_WATCHED: Final = "--watched"
"""The flag that the reloader passes to the node it starts."""


class Command(BaseCommand):
    """A management command that forwards its arguments to callboard's command line."""

    help = "callboard's commands: `manage.py callboard node` runs jobs, `manage.py callboard --help` lists the others."

    def run_from_argv(self, argv: list[str]) -> None:
        """Run from a shell, bypassing Django's option parser, which would reject callboard's options."""
        args, of_django = _split_options(argv[2:])
        with hints_with(" ".join([_program(argv[0]), "callboard", *map(shlex.quote, of_django)]), COMMANDS):
            self._run(args)

    def _run(self, args: list[str]) -> None:
        try:
            args = _apply_env_files(args)
            if args[:1] == ["node"] and not {"-h", "--help"}.intersection(args):
                args = self._ready_node(args)
            os.environ.update(conf.variables(os.environ))
        except (UsageError, StoreUnavailable) as error:
            sys.exit(fail("callboard", summary(error), error.exit_code))
        except CommandError as error:
            sys.exit(str(error))
        main(_with_node_app(args))

    def add_arguments(self, parser: argparse.ArgumentParser) -> None:
        """Accept any arguments, for `call_command`."""
        parser.add_argument("args", nargs=argparse.REMAINDER)

    def handle(self, *args: str, **_: Any) -> None:
        """Run from a program: `call_command("callboard", "status")`."""
        os.environ.update(conf.variables(os.environ))
        if code := run(_with_node_app(args)):
            raise CommandError(f"callboard {' '.join(args)} ended with {code}", returncode=code)

    def _ready_node(self, args: list[str]) -> list[str]:
        """Check the project. With DEBUG a node starts again when code changes, as `runserver` does."""
        ours = [arg for arg in args if arg not in (_WATCHED, "--reload", "--no-reload")]
        if _WATCHED in args:
            obey()
        elif "--reload" in args or (settings.DEBUG and "--no-reload" not in args):
            if "--reload" in args or find_spec("watchfiles"):
                sys.exit(_serve_reloading())
            self.stderr.write("The node does not notice changed code: install watchfiles for that.")
        self.check()
        make_tables()
        return ours


def _serve_reloading() -> int:
    """Run the reloader. This process only watches, so each new node rereads the settings."""
    from callboard.runtime.reload import folders_of, serve_reloading  # noqa: PLC0415 - only needed for development

    command = [*map(str, get_child_arguments()), _WATCHED]
    return serve_reloading((), folders_of(_own_modules()), partial(click.echo, err=True), command)


def _own_modules() -> list[str]:
    """Return the settings module, and the apps that no package manager installed."""
    installed = {"site-packages", "dist-packages"}
    ours = [one.name for one in apps.get_app_configs() if installed.isdisjoint(Path(one.path).parts)]
    return [settings.SETTINGS_MODULE, *(name for name in ours if not name.startswith("callboard."))]


def _with_node_app(args: Sequence[str]) -> list[str]:
    """Add the project's node module if --app is given, so that --app extends the project's tasks."""
    place = next((place for place, arg in enumerate(args) if arg.partition("=")[0] == "--app"), None)
    return [*args] if place is None else [*args[:place], f"--app={conf.NODE_APP}", *args[place:]]


def _program(path: str) -> str:
    """Return what the user has typed before `callboard`."""
    if Path(path).name == "__main__.py":
        return "python -m django"
    return f"python {path}" if path.endswith(".py") else Path(path).name


def _apply_env_files(args: list[str]) -> list[str]:
    """Load the env files before settings.py's CALLBOARD fills the environment, and return the other arguments."""
    args, files = without_env_files(args)
    if late := [name for name in load_env_files(files) if not name.startswith("CALLBOARD_")]:
        hint(
            f"warning: Django had read settings.py before --env-file set {', '.join(late)}: "
            "if the settings use these, call dotenv.load_dotenv() in settings.py"
        )
    return args


def _split_options(args: Sequence[str]) -> tuple[list[str], list[str]]:
    """Return callboard's arguments, and Django's."""
    ours: list[str] = []
    of_django: list[str] = []
    rest = iter(args)
    for arg in rest:
        if arg in _OF_DJANGO:
            of_django.append(f"{arg}={next(rest, '')}")
        else:
            (of_django if arg.partition("=")[0] in _OF_DJANGO else ours).append(arg)
    return ours, of_django
