"""Options of tasks and of their calls: what becomes of each. Tasks are made by this table, and `check` tells it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from callboard.celery.exceptions import Unsupported
from callboard.celery.settings import Setting, problem_of

if TYPE_CHECKING:
    from collections.abc import Mapping

_ONE_LIMIT: Final = "a task has one time limit, and two seconds more to clean up"
_AGAIN: Final = "a task whose node or process dies runs again anyway"
_BROKER: Final = "it is of a broker"
_EVENTS: Final = "nodes have events of their own (callboard events)"

TASK_OPTIONS: Final = {option.name: option for option in (
    *(Setting(name, "works") for name in (
        "name", "bind", "base", "max_retries", "default_retry_delay", "autoretry_for", "dont_autoretry_for",
        "retry_kwargs", "retry_backoff", "retry_backoff_max", "retry_jitter", "ignore_result", "queue", "priority",
        "expires", "throws", "typing", "rate_limit", "serializer", "routing_key", "shared", "lazy")),
    Setting("time_limit", "differs", _ONE_LIMIT),
    Setting("soft_time_limit", "differs", _ONE_LIMIT),
    *(Setting(name, "moot", _AGAIN) for name in (
        "acks_late", "acks_on_failure_or_timeout", "acks_on_failure", "acks_on_timeout", "reject_on_worker_lost",
        "retry_on_worker_lost")),
    *(Setting(name, "moot", _BROKER) for name in ("delivery_mode", "compression", "exchange_type")),
    *(Setting(name, "moot", _EVENTS) for name in ("track_started", "send_events", "trail", "resultrepr_maxsize")),
    Setting("store_errors_even_if_ignored", "moot", "errors are kept"),
    Setting("exchange", "refused", "an exchange is of a broker: name a queue"),
    Setting("backend", "refused", "results are in callboard's store: take it out"),
    Setting("pydantic", "refused", "read the model in the task: Order.model_validate(order)"),
)}
CALL_OPTIONS: Final = {option.name: option for option in (
    *(Setting(name, "works") for name in (
        "args", "kwargs", "countdown", "eta", "expires", "queue", "priority", "headers", "link", "link_error", "retry",
        "retry_policy", "ignore_result", "routing_key", "serializer", "shadow", "throw")),
    Setting("task_id", "differs", "a known id makes no second job"),
    Setting("time_limit", "differs", _ONE_LIMIT),
    Setting("soft_time_limit", "differs", _ONE_LIMIT),
    *(Setting(name, "moot", _BROKER) for name in (
        "producer", "connection", "compression", "delivery_mode", "expiration", "mandatory", "immediate", "publisher")),
    Setting("exchange", "refused", "an exchange is of a broker: name a queue"),
)}
NOT_OF_RUNS: Final = {
    "replace": "return a value, and link the other task, or push it",
    "backend": "there is no result backend: ask AsyncResult(id), or callboard.connect().job(id)",
}
"""What a task can't do with `self`, and what to do instead."""
_NO_GROUPS: Final = "callboard keeps no groups of results: keep their ids, and make a ResultSet of AsyncResult(id)"
REFUSED_CALLS: Final = {"celery.schedules.solar": "give crontab() a time of day",
                        "celery.result.GroupResult.restore": _NO_GROUPS, "celery.result.GroupResult.save": _NO_GROUPS}
"""What can be imported, and not be called."""


def check_options(options: Mapping[str, Any]) -> None:
    """Refuse what a task can't be.

    Raises:
        Unsupported: Raised when an option can't be kept; names it.
    """
    problem = problem_of("task_serializer", options.get("serializer"))
    if problem:
        raise Unsupported(problem)
    for name, value in options.items():
        option = TASK_OPTIONS.get(name)
        if option is not None and option.treatment == "refused" and value:
            raise Unsupported(f"@task({name}=...) can't be kept: {option.note}")
