"""Importing the user's app into this process, for commands that need to know its jobs."""

from __future__ import annotations

import sys
import traceback
from contextlib import redirect_stdout
from typing import Final

from callboard.backends.executors.app import import_app, import_django_urls
from callboard.backends.interpreter.skipped_decorators import skipped_decorators
from callboard.cli.output import hint
from callboard.core.error_record import shorten_traceback
from callboard.core.errors import AppImportFailed
from callboard.core.registry import registry
from callboard.core.text.printable import printable

TRACE_CHARS: Final = 4_000
"""The maximum length of a traceback that is shown."""


def import_jobs(app: tuple[str, ...], store: str) -> None:
    """Import the app as `import_checked` does, and print its warnings."""
    for warning in import_checked(app, store):
        hint(printable(f"warning: {warning}"))


def import_checked(app: tuple[str, ...], store: str) -> list[str]:
    """Import the modules that define the jobs, with their output sent to standard error.

    Args:
        app: The modules.
        store: The address of the command's store.

    Returns:
        The warnings that a node would log.

    Raises:
        AppImportFailed: The import has raised an exception.
    """
    from callboard.config.app_store import AppStore  # noqa: PLC0415 - `--help` needs none of it

    app_store = AppStore(store, "command")
    unmatched = import_modules(app)
    return [*unmatched, *app_store.warnings(), *skipped_decorators(registry)] if app else []


def import_modules(app: tuple[str, ...]) -> list[str]:
    """Import the app, and return the warnings of `import_app`. Raises AppImportFailed."""
    with redirect_stdout(sys.stderr):
        try:
            unmatched = import_app(app, ())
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
    return unmatched
