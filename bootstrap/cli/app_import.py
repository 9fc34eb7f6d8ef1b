"""Importing the user's app into this process, for commands that need to know its jobs."""

from __future__ import annotations

import sys
import traceback
from contextlib import redirect_stdout
from typing import Final

from callboard.backends.executors.app import import_app, import_django_urls
from callboard.core.error_record import shorten_traceback
from callboard.core.errors import AppImportFailed

TRACE_CHARS: Final = 4_000
"""The maximum length of a traceback that is shown."""


def import_jobs(app: tuple[str, ...]) -> None:
    """Import the modules that define the jobs, with their output sent to standard error. Raises AppImportFailed."""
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
