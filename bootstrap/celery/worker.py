"""Node hooks that do a Celery worker's setup: task modules, beat entries, signals and reports to Sentry."""

from __future__ import annotations

import logging
import os
import platform
import sys
from contextlib import ExitStack
from contextvars import ContextVar
from importlib import import_module
from importlib.util import find_spec
from typing import Any, Final, cast

from callboard import sentry
from callboard.backends.executors.app import import_django_urls
from callboard.celery import signals
from callboard.celery.beat import declare_entries
from callboard.celery.current import apps
from callboard.celery.jobs import TaskJob
from callboard.celery.routes import routers_of
from callboard.celery.settings import setting_of
from callboard.core.definitions.hooks import on_child_start, on_child_stop, on_node_start

_scopes: ContextVar[tuple[ExitStack, ...]] = ContextVar("callboard_celery_scopes", default=())
"""One scope per running task: eager tasks nest within others."""
_LOG: Final = logging.getLogger("callboard.celery")


def report_to_sentry() -> None:
    """Start reporting permanent failures, except for the exceptions in a task's `throws`.

    This replaces Sentry's Celery integration, which patches the package `celery` and so has no effect here.
    """
    sentry.reported_elsewhere.append(TaskJob)
    signals.task_prerun.connect(_begin_scope)
    signals.task_postrun.connect(_end_scope)
    signals.task_failure.connect(_report)


def _begin_scope(task: Any = None, **_: Any) -> None:
    if "sentry_sdk" in sys.modules and task is not None:
        scope = ExitStack()
        _scopes.set((*_scopes.get(), scope))
        scope.enter_context(sentry.scope_of(task.name))


def _end_scope(**_: Any) -> None:
    if scopes := _scopes.get():
        _scopes.set(scopes[:-1])
        scopes[-1].close()


def _report(sender: Any, task_id: str, exception: BaseException, **_: Any) -> None:
    expected = cast("tuple[type[Exception], ...]", tuple(sender.throws or ()))
    if not isinstance(exception, expected):
        sentry.report(exception, "celery", {"celery_task_id": task_id, "job": sender.name}, {"task_name": sender.name})


report_to_sentry()


class _Worker:
    """The worker instance that receivers of worker signals get."""

    def __init__(self, app: Any) -> None:
        self.app = app
        self.hostname = platform.node()

    def __str__(self) -> str:
        return self.hostname


def load_apps() -> None:
    """Import the apps' modules, create their tasks, and define a job for each beat entry. Idempotent."""
    set_up_django()
    for app in apps.all():
        app.load_modules()
        app.finalize()
        routers_of(app.conf.task_routes)  # a wrong one shows now, not at a push
        declare_entries(app)


def set_up_django() -> None:
    """Set up Django and import its URLs if DJANGO_SETTINGS_MODULE is set, as Celery does."""
    if os.environ.get("DJANGO_SETTINGS_MODULE") and find_spec("django"):
        import_module("django").setup()
        import_django_urls()  # the node reports a failure


@on_node_start(once=False)
def begin_node() -> None:
    """Load the apps before any worker process exists, and send the worker's startup signals."""
    load_apps()
    app = apps.current
    worker = _Worker(app)
    signals.celeryd_init.send(worker.hostname, instance=worker, conf=app.conf, options={})
    signals.celeryd_after_setup.send(worker.hostname, instance=worker, conf=app.conf)
    _set_up_logs()
    signals.worker_init.send(worker)


@on_node_start(once=True)
def announce_node() -> None:
    """Send `worker_ready`, whose receivers often push tasks or start servers."""
    signals.worker_ready.send(_Worker(apps.current))
    _warn_of_unread(apps.current)


def _warn_of_unread(app: Any) -> None:
    if unread := sorted(name for name in app.conf.set_by_project() if setting_of(name) is None):
        _LOG.warning("callboard does not read these settings, which are not Celery settings: %s", ", ".join(unread))
    if "ddtrace" in sys.modules:
        _LOG.warning(
            "ddtrace looks for apps of Celery's own class, so it does not trace these tasks: use "
            "callboard.tracing, whose spans are OpenTelemetry's"
        )


def _set_up_logs() -> None:
    how: dict[str, Any] = {"loglevel": logging.INFO, "logfile": None, "format": "%(message)s", "colorize": False}
    if signals.setup_logging.send(None, **how):
        return
    signals.after_setup_logger.send(None, logger=logging.getLogger(), **how)
    signals.after_setup_task_logger.send(None, logger=logging.getLogger("celery.task"), **how)


@on_child_start
def start_process() -> None:
    """Send a worker process's startup signals."""
    for app in apps.all():
        app.on_after_fork.send(app)
    signals.worker_process_init.send(None)


@on_child_stop
def stop_process() -> None:
    """Send `worker_process_shutdown` and flush Sentry."""
    signals.worker_process_shutdown.send(None, pid=os.getpid(), exitcode=0)
    sentry.flush()
