"""Importing the user's app into this process, for commands that need to know its jobs."""

from __future__ import annotations

import os
import sys
import traceback
from contextlib import redirect_stdout
from typing import Final

from callboard.backends.executors.app import import_app, import_django_urls
from callboard.backends.executors.ports import AppNamesStore
from callboard.backends.interpreter.skipped_decorators import refuse_skipped_decorators
from callboard.cli.output import hint
from callboard.config.sources import SETTINGS, Config
from callboard.core.error_record import shorten_traceback
from callboard.core.errors import AppImportFailed
from callboard.core.registry import registry
from callboard.core.text.printable import printable

TRACE_CHARS: Final = 4_000
"""The maximum length of a traceback that is shown."""


def import_jobs(config: Config, *, pushes: bool = False) -> Config:
    """Import the app as `import_checked` does, print its warnings, and return the settings."""
    config, warnings = import_checked(config, pushes=pushes)
    for warning in warnings:
        hint(printable(f"warning: {warning}"))
    return config


def import_checked(config: Config, *, pushes: bool = False) -> tuple[Config, list[str]]:
    """Import the modules that define the jobs, with their output sent to standard error.

    Args:
        config: The command's settings.
        pushes: The command would create the default store, which must then be the app's for sure.

    Returns:
        The settings, with the app's store if they name none, and the warnings that a node would log.

    Raises:
        AppImportFailed: The import has raised an exception.
        UsageError: It is unclear which store is meant, or a job has a decorator above `@callboard.job`.
    """
    from callboard.config.app_store import AppStore, origin_of  # noqa: PLC0415 - `--help` needs none of it

    origin, app = origin_of(config), config.get("app") or ()
    app_store = AppStore(config.store, "default" if origin == "new" and not pushes else origin, "command")
    import_modules(app)
    if not app:
        return config, []
    refuse_skipped_decorators(registry)
    warnings: list[str] = []
    try:
        warnings += app_store.check()
    except AppNamesStore as named:
        if not named.variables:
            raise
        os.environ.update(named.variables)
        config = Config({name: config.get(name) for name, one in SETTINGS.items() if config.source(name) == one.flag})
    return config, warnings


def import_modules(app: tuple[str, ...]) -> None:
    """Import the app. Raises AppImportFailed."""
    with redirect_stdout(sys.stderr):
        try:
            import_app(app, ())
            if (failure := import_django_urls()) is not None:
                sys.stderr.write(f"Django's URLs can't be imported, so their tasks are unknown: {failure!r}\n")
        except KeyboardInterrupt:
            raise
        except BaseException as error:
            trace = shorten_traceback("".join(traceback.format_exception(error)), TRACE_CHARS)
            raise AppImportFailed(
                f"the app {' '.join(app)} can't be imported: {type(error).__name__}: "
                f"{' '.join(str(error).split())}\n{trace}",
                cause=error,
                kind=type(error).__name__,
            ) from error
