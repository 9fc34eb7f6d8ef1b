"""All uses of Celery's private names, except for the methods that a transport or a backend is meant to override."""
# ruff: noqa: SLF001

from __future__ import annotations

from typing import Any

from celery import Celery, _state, canvas
from celery.app import trace
from celery.worker import request as worker_request
from kombu import pools


def known_apps() -> list[Any]:
    """Return this process's configured apps, the current one first."""
    current = _state._tls.current_app or _state.default_app
    return sorted((app for app in list(_state._apps) if app.configured), key=lambda app: app is not current)


def find_task(app: Any, name: str) -> Any:
    """Return a task or None, without finalizing the app."""
    return app._tasks.get(name)


def sending_methods() -> list[tuple[type, str]]:
    """Return the classes and names of the methods that send tasks, and return the handle of their result."""
    return [(Celery, "send_task"), *((kind, "apply_async") for kind in (canvas._chain, canvas.group, canvas._chord))]


def is_task_running() -> bool:
    """Return True within a task that a worker runs, and not its caller."""
    task = _state.get_current_worker_task()
    return task is not None and not task.request.is_eager


def reset_after_fork(app: Any) -> None:
    """Drop inherited connections, and forbid waiting for results in a task, as Celery's pool does."""
    app._after_fork()
    vars(app.control.mailbox).pop("producer_pool", None)
    pools.reset()
    _state._set_task_join_will_block(True)  # noqa: FBT003 - its only argument
    worker_request.__optimize__()


def redirect_stdouts(worker: Any) -> None:
    """Send what is printed to Celery's log, if a worker would."""
    if worker.redirect_stdouts and not worker._custom_logging:
        worker.app.log.redirect_stdouts(worker.redirect_stdouts_level)


def install_tracer(task: Any, hostname: str) -> None:
    """Build a task's tracer, through the name that Sentry and others patch."""
    task.__trace__ = trace.build_tracer(task.name, task, task.app.loader, hostname, app=task.app)


def announce_revoked(request: Any, signal_number: int | None = None) -> None:
    """Store the state REVOKED, count it for a chord, and send `task_revoked`. A signal means that it was running."""
    is_terminated = signal_number is not None
    request._announce_revoked("terminated" if is_terminated else "revoked", is_terminated, signal_number, expired=False)


def context_of(request: Any) -> Any:
    """Return a worker's request as backends take it."""
    return request._context


def result_meta(backend: Any, result: Any, state: str, traceback: Any, request: Any) -> dict[str, Any]:
    """Return the record of a result."""
    return dict(backend._get_result_meta(result=result, state=state, traceback=traceback, request=request))


def cache_result(result: Any, meta: dict[str, Any]) -> None:
    """Give an `AsyncResult` its final record."""
    result._maybe_set_cache(meta)


def was_revoked(request: Any) -> bool:
    """Return True if a request has announced that it was revoked or terminated."""
    return bool(request._already_revoked)


def was_cancelled(request: Any) -> bool:
    """Return True if the worker has stopped a request's task, as at a cold shutdown."""
    return bool(request._already_cancelled)


def green_pool_size(pool: Any) -> int:
    """Return the size of a pool of gevent or eventlet, whose `num_processes` is something else."""
    return int(pool._pool.size)
