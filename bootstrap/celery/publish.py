"""Publishing a task call: routing, signals, and the translation of Celery's options to callboard's."""

from __future__ import annotations

import os
import platform
import sys
import time
import warnings
from datetime import UTC, datetime, timedelta
from functools import cache
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.celery import signals
from callboard.celery.canvas import listed, uuid
from callboard.celery.current import running_request
from callboard.celery.exceptions import NotKept
from callboard.celery.jobs import bound
from callboard.celery.options import PROPERTIES, check_call
from callboard.celery.rates import ensure_limit_at_push, rate_key
from callboard.celery.remote import job_id_of
from callboard.celery.routes import queue_of, routed
from callboard.celery.settings import HIGHER_FIRST
from callboard.connections import default_queue
from callboard.core.checks import DELAY_MAX_S, PRIORITY_MAX, seconds
from callboard.core.errors import PushOutcomeUnknown, StoreUnavailable
from callboard.core.storage.push_errors import after_push
from callboard.core.storage.retention import as_default_ttl
from callboard.pushes.replayed import record_repeatable

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from callboard.core.definitions.definition import BoundJob
    from callboard.workflows import Workflow

_OF_REQUEST: Final = (
    "retries",
    "priority",
    "shadow",
    "group_id",
    "group_index",
    "root_id",
    "parent_id",
    "argsrepr",
    "kwargsrepr",
    "replaced_task_nesting",
)
"""Options that the task finds in its request."""
_OF_NODES: Final = ("time_limit", "soft_time_limit", "ignore_result")
"""Task options that also apply to calls by name."""
_SOON_S: Final = 0.001


class TaskCall(NamedTuple):
    """A call of a task as a job.

    Attributes:
        options: The push's options, under callboard's names.
        after_publish: Sends `after_task_publish`.
    """

    job: BoundJob
    options: dict[str, Any]
    after_publish: Callable[[], object]


def publish(app: Any, task: Any, name: str, args: Any, kwargs: Any, options: Mapping[str, Any]) -> str:
    """Push a task call and return its id. Arguments and errors are those of `prepared`.

    Raises:
        OperationalError: The store stayed unreachable for all tries of the retry policy.
    """
    call = prepared(app, task, name, args, kwargs, options)
    push_with_retries(call.job, call.options, app.conf, options)
    call.after_publish()
    return str(call.job.arguments["more"].get("id", call.options["id"]))


def prepared(
    app: Any, task: Any, name: str, args: Any, kwargs: Any, options: Mapping[str, Any], *, takes: Any = None
) -> TaskCall:
    """Prepare a task call for pushing.

    Args:
        app: The app whose settings apply.
        task: The task, or None for a call by name.
        name: The task's name.
        args: The call's positional arguments.
        kwargs: Its keyword arguments.
        options: As for `apply_async`.
        takes: The workflow steps whose results become its first argument.

    Raises:
        Unsupported: An option is not supported.
        EncodeError: An argument can't be serialised.
    """
    check_call(name, options)
    conf, known = app.conf, app.tasks.get(name) if task is None else task
    options = routed(conf.task_routes, name, args, kwargs, options, task)
    if known is not None:
        options = {
            **{key: known.setting(key) for key in _OF_NODES},
            **{key: value for key, value in options.items() if value is not None},
        }
    task_id = str(options.get("task_id") or uuid())
    if not options.get("task_id"):
        record_repeatable(name)
    queue, times = queue_of(options, conf.task_default_queue, conf.task_queues), _times(options)
    headers = {
        "id": task_id,
        "task": name,
        "lang": "py",
        "root_id": options.get("root_id") or task_id,
        "parent_id": options.get("parent_id"),
        "group": options.get("group_id"),
        "eta": times.fields.get("eta"),
        "expires": times.fields.get("expires"),
        "retries": options.get("retries") or 0,
    }
    ours = set(headers)
    headers.update(options.get("headers") or {})
    body = (args, kwargs, {"callbacks": options.get("link"), "errbacks": options.get("link_error")})
    signal_args = {"body": body, "exchange": "", "routing_key": queue or conf.task_default_queue, "headers": headers}
    signals.before_task_publish.send(
        name,
        **signal_args,
        properties={"correlation_id": task_id},
        declare=[],
        retry_policy=options.get("retry_policy"),
    )
    rate, job_id = None if known is None else rate_key(known), job_id_of(task_id)
    more = _more(
        options,
        {
            "headers": {key: value for key, value in headers.items() if key not in ours},
            "takes": takes,
            **times.fields,
            "rate": rate and rate.name,
            "by_name": known is None,
            "id": job_id != task_id and task_id,
            "track_started": known is not None and known.setting("track_started"),
        },
    )
    if rate is not None:
        ensure_limit_at_push(rate)
    pushed = {"id": job_id, "queue": queue, "limit": rate and rate.name, **times.pushed, **_push_options(conf, options)}
    return TaskCall(
        bound(name, args, kwargs, more),
        {key: value for key, value in pushed.items() if value is not None},
        lambda: signals.after_task_publish.send(name, **signal_args),
    )


def _more(options: Mapping[str, Any], others: Mapping[str, Any]) -> dict[str, Any]:
    """Return the data sent to the task beside its arguments, leaving out unset values."""
    limits = [_seconds(options.get("time_limit")), _seconds(options.get("soft_time_limit"))]
    fields = {
        "origin": f"gen{os.getpid()}@{platform.node()}",
        "callbacks": listed(options.get("link")),
        "errbacks": listed(options.get("link_error")),
        "timelimit": any(limits) and limits,
        "ignore_result": bool(options.get("ignore_result")),
        "properties": {key: options[key] for key in PROPERTIES if options.get(key) is not None},
        **others,
    }
    return {
        **{key: value for key, value in fields.items() if value},
        **{key: options[key] for key in _OF_REQUEST if options.get(key) is not None},
    }


def _seconds(limit: Any) -> float | None:
    """Validate a time limit and return its seconds, keeping an int an int. Raises InvalidArgument."""
    if not limit:
        return None
    checked_s = seconds(float(limit) if isinstance(limit, str) else limit, "a task's time limit", above_zero=True)
    return limit if isinstance(limit, int) else checked_s


def _push_options(conf: Any, options: Mapping[str, Any]) -> dict[str, Any]:
    """Translate Celery's options to push options. The soft time limit is not one: the run enforces it."""
    priority = options.get("priority")
    if priority is not None and str(conf.broker_url).startswith(("redis", "sentinel", "valkey")):
        warnings.warn(f"{HIGHER_FIRST}, and then remove broker_url, which ends this warning", NotKept, stacklevel=2)
    if isinstance(priority, int) and priority > PRIORITY_MAX:
        warnings.warn(f"priority={priority} counts as {PRIORITY_MAX}, the highest one", NotKept, stacklevel=2)
        priority = PRIORITY_MAX
    return {
        "priority": priority,
        "timeout": _seconds(options.get("time_limit")),
        "result_ttl": 0 if options.get("ignore_result") else _result_ttl(conf.result_expires),
    }


def _result_ttl(expires: float | timedelta | None) -> float | timedelta:
    """Translate `result_expires`. Neither Celery's default nor "never" keeps a job beyond the store's retention."""
    if expires == (default := timedelta(days=1)):
        return as_default_ttl(default.total_seconds())
    return expires or as_default_ttl(DELAY_MAX_S)


class _Times(NamedTuple):
    """A call's start and expiry times, as push options (`pushed`) and as request fields (`fields`)."""

    pushed: dict[str, Any]
    fields: dict[str, Any]


def _times(options: Mapping[str, Any]) -> _Times:
    now, times = datetime.now(UTC), _Times({}, {})
    start = now
    if options.get("countdown"):
        times.pushed["delay"] = max(float(options["countdown"]), 0.0)
        start = now + timedelta(seconds=times.pushed["delay"])
    elif options.get("eta") is not None:
        times.pushed["eta"] = start = _aware(options["eta"])
    if times.pushed:
        times.fields["eta"] = start.isoformat()
    expires = options.get("expires")
    if expires is None:
        return times
    fixed = isinstance(expires, (datetime, str))
    end = _aware(expires) if fixed else now + timedelta(seconds=float(expires))
    left_s = (end - now).total_seconds()
    times.pushed["expires"] = left_s
    times.fields.update(expires=end.isoformat(), deadline=fixed)
    if (end - max(start, now)).total_seconds() < _SOON_S:  # a store takes no job that can never start
        left_s = max(left_s, 2 * _SOON_S)
        return _Times({"delay": left_s - _SOON_S, "expires": left_s}, {**times.fields, "too_late": True})
    return times


def _aware(when: datetime | str) -> datetime:
    """Return an aware datetime. A naive one is in UTC, as in Celery."""
    found = datetime.fromisoformat(when) if isinstance(when, str) else when
    return found if found.tzinfo is not None else found.replace(tzinfo=UTC)


def push_with_retries(job: BoundJob | Workflow, given: dict[str, Any], conf: Any, options: Mapping[str, Any]) -> None:
    """Push a job, retrying by the policy while the store is unreachable. Its fixed id prevents duplicates."""
    policy = {**conf.task_publish_retry_policy, **(options.get("retry_policy") or {})}
    retries = policy.get("max_retries") if options.get("retry", conf.task_publish_retry) else 0
    wait_s, tried = float(policy.get("interval_start") or 0), 0
    unanswered: tuple[str, ...] = ()
    while True:
        try:
            with after_push(unanswered):  # an earlier try may have written the job
                default_queue().push(job, **given)
        except StoreUnavailable as error:
            if isinstance(error, PushOutcomeUnknown):
                unanswered = error.job_ids
            if retries is not None and tried >= retries:
                if kombu := sys.modules.get("kombu.exceptions"):  # Celery's manual has projects catch kombu's class
                    ours: Any = type(error)
                    error.__class__ = _subclass_of_both(ours, kombu.OperationalError)
                raise
            tried += 1
            time.sleep(wait_s)
            wait_s = min(wait_s + float(policy.get("interval_step") or 0), float(policy.get("interval_max") or 1))
        else:
            return


@cache
def _subclass_of_both(ours: Any, theirs: Any) -> Any:
    return ours if issubclass(ours, theirs) else type(ours.__name__, (ours, theirs), {"__module__": ours.__module__})


def family() -> dict[str, Any]:
    """Return the `parent_id` and `root_id` for a call made within a task."""
    request = running_request()
    return {} if request is None else {"parent_id": request.id, "root_id": request.root_id or request.id}
