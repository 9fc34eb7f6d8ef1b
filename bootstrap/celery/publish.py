"""A call of a task on its way into the store: routes, signals, and Celery's options as callboard's."""

from __future__ import annotations

import time
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.celery import signals
from callboard.celery.canvas import listed, uuid
from callboard.celery.current import running_request
from callboard.celery.exceptions import Unsupported
from callboard.celery.jobs import bound
from callboard.celery.routes import queue_of, routed
from callboard.celery.settings import problem_of
from callboard.connections import default_queue
from callboard.core.errors import StoreUnavailable

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from callboard.core.defining.definition import BoundJob
    from callboard.workflows import Workflow

_KEPT: Final = ("retries", "priority", "shadow", "group_id", "group_index", "root_id", "parent_id")
"""Options that the task finds in its request."""
_SOON_S: Final = 0.001


class Call(NamedTuple):
    """A call of a task as a job.

    Attributes:
        options: those of the push, as callboard names them.
        tell: sends the signal that it was pushed.
    """

    job: BoundJob
    options: dict[str, Any]
    tell: Callable[[], object]


def publish(app: Any, task: Any, name: str, args: Any, kwargs: Any, options: Mapping[str, Any]) -> str:
    """Push a call of a task; its id. The arguments are those of `prepared`, and the errors.

    Raises:
        OperationalError: Raised when the store can't be reached, however often the policy tries.
    """
    call = prepared(app, task, name, args, kwargs, options)
    push_with_retries(call.job, call.options, app.conf, options)
    call.tell()
    return str(call.options["id"])


def prepared(app: Any, task: Any, name: str, args: Any, kwargs: Any, options: Mapping[str, Any], *,
             takes: Any = None) -> Call:
    """A call of a task, ready to be pushed.

    Args:
        app: whose settings count.
        task: None where this process does not have it.
        name: the task's.
        args: of the call.
        kwargs: likewise.
        options: as for `apply_async`.
        takes: steps of a workflow whose results are its first argument.

    Raises:
        Unsupported: Raised when an option can't be kept.
        Unserialisable: Raised when an argument is no plain data.
    """
    problem = problem_of("task_serializer", options.get("serializer"))
    if problem:
        raise Unsupported(problem)
    conf = app.conf
    options = routed(conf.task_routes, name, args, kwargs, options, task)
    task_id = str(options.get("task_id") or uuid())
    queue = queue_of(options, conf.task_default_queue)
    headers = {"id": task_id, "task": name, "lang": "py", "root_id": options.get("root_id") or task_id,
               "parent_id": options.get("parent_id"), "eta": options.get("eta"), "expires": options.get("expires")}
    known = set(headers)
    headers.update(options.get("headers") or {})
    body = (args, kwargs, {"callbacks": options.get("link"), "errbacks": options.get("link_error")})
    told = {"body": body, "exchange": "", "routing_key": queue or conf.task_default_queue, "headers": headers}
    signals.before_task_publish.send(name, **told, properties={"correlation_id": task_id}, declare=[],
                                     retry_policy=options.get("retry_policy"))
    more = {key: value for key, value in (
        ("callbacks", listed(options.get("link"))), ("errbacks", listed(options.get("link_error"))),
        ("headers", {key: value for key, value in headers.items() if key not in known}), ("takes", takes),
        *((key, options.get(key)) for key in _KEPT)) if value}
    return Call(bound(name, args, kwargs, more), {"id": task_id, "queue": queue, **_of_callboard(conf, options)},
                lambda: signals.after_task_publish.send(name, **told))


def _of_callboard(conf: Any, options: Mapping[str, Any]) -> dict[str, Any]:
    """Options of callboard's push that say the same."""
    now = datetime.now(UTC)
    found: dict[str, Any] = {"priority": options.get("priority")}
    if options.get("eta") is not None:
        found["eta"] = _aware(options["eta"])
    elif options.get("countdown"):
        found["delay"] = max(float(options["countdown"]), 0.0)
    expires = options.get("expires")
    if expires is not None:
        left_s = (_aware(expires) - now).total_seconds() if isinstance(expires, (datetime, str)) else float(expires)
        found["expires"] = max(left_s, _SOON_S)
    found["timeout"] = options.get("soft_time_limit") or options.get("time_limit")
    kept = conf.result_expires
    if options.get("ignore_result"):
        found["result_ttl"] = 0
    elif kept:
        found["result_ttl"] = kept
    return {name: value for name, value in found.items() if value is not None}


def _aware(when: datetime | str) -> datetime:
    """Without a time zone it is in UTC, as for Celery."""
    found = datetime.fromisoformat(when) if isinstance(when, str) else when
    return found if found.tzinfo is not None else found.replace(tzinfo=UTC)


def push_with_retries(job: BoundJob | Workflow, given: dict[str, Any], conf: Any, options: Mapping[str, Any]) -> None:
    """Push a job, and again by the retry policy while the store can't be reached: it has its id, so it is one job."""
    policy = {**conf.task_publish_retry_policy, **(options.get("retry_policy") or {})}
    retries = policy.get("max_retries") if options.get("retry", conf.task_publish_retry) else 0
    wait_s, tried = float(policy.get("interval_start") or 0), 0
    while True:
        try:
            default_queue().push(job, **given)
        except StoreUnavailable:
            if retries is not None and tried >= retries:
                raise
            tried += 1
            time.sleep(wait_s)
            wait_s = min(wait_s + float(policy.get("interval_step") or 0), float(policy.get("interval_max") or 1))
        else:
            return


def family() -> dict[str, Any]:
    """What a call from within a task belongs to."""
    request = running_request()
    return {} if request is None else {"parent_id": request.id, "root_id": request.root_id or request.id}
