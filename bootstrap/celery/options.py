"""The support level of each task option and call option. Task creation and `check` both use these tables."""

from __future__ import annotations

import warnings
from typing import TYPE_CHECKING, Any, Final

from callboard.celery.exceptions import NotKept, Unsupported
from callboard.celery.rates import rate_of
from callboard.celery.settings import HIGHER_FIRST, Setting, problem_of
from callboard.core.checks import did_you_mean

if TYPE_CHECKING:
    from collections.abc import Mapping

_HARD: Final = "TimeLimitExceeded is raised in the task, which has failed, and is killed two seconds later"
_AGAIN: Final = "a task whose node dies runs again anyway, and one that has failed stays in the failed jobs"
_BROKER: Final = "it applies only to a broker"
_EVENTS: Final = "nodes have events of their own (callboard events)"

PROPERTIES: Final = ("app_id", "correlation_id", "reply_to", "message_id", "timestamp", "type", "user_id")
"""Options of a call that its task finds in `request.properties`."""

TASK_OPTIONS: Final = {
    option.name: option
    for option in (
        *(
            Setting(name, "works")
            for name in (
                "name",
                "bind",
                "base",
                "max_retries",
                "default_retry_delay",
                "autoretry_for",
                "dont_autoretry_for",
                "retry_kwargs",
                "retry_backoff",
                "retry_backoff_max",
                "retry_jitter",
                "ignore_result",
                "queue",
                "expires",
                "throws",
                "typing",
                "serializer",
                "routing_key",
                "shared",
                "lazy",
                "soft_time_limit",
                "track_started",
                "trail",
                "reject_on_worker_lost",
                "retry_on_worker_lost",
                "pydantic",
                "pydantic_strict",
                "pydantic_context",
                "pydantic_dump_kwargs",
            )
        ),
        Setting("rate_limit", "differs", "it holds for all nodes together, not for each"),
        Setting("time_limit", "differs", _HARD),
        Setting("priority", "differs", HIGHER_FIRST),
        Setting("store_eager_result", "differs", "eager results are not stored"),
        *(
            Setting(name, "moot", _AGAIN)
            for name in ("acks_late", "acks_on_failure_or_timeout", "acks_on_failure", "acks_on_timeout")
        ),
        *(
            Setting(name, "moot", _BROKER)
            for name in ("delivery_mode", "compression", "exchange_type", "mandatory", "immediate")
        ),
        *(Setting(name, "moot", _EVENTS) for name in ("send_events", "resultrepr_maxsize")),
        Setting("store_errors_even_if_ignored", "moot", "errors are always stored"),
        Setting("exchange", "refused", "there is no broker, and so no exchange: name a queue"),
        Setting("backend", "refused", "results are in callboard's store: remove it"),
        *(
            Setting(name, "refused", "it belongs to Celery's worker: use the task's handlers, such as on_failure")
            for name in ("Request", "Strategy")
        ),
    )
}
CALL_OPTIONS: Final = {
    option.name: option
    for option in (
        *(
            Setting(name, "works")
            for name in (
                "args",
                "kwargs",
                "countdown",
                "eta",
                "expires",
                "queue",
                "headers",
                "link",
                "link_error",
                "retry",
                "retry_policy",
                "ignore_result",
                "routing_key",
                "serializer",
                "shadow",
                "throw",
                "soft_time_limit",
                "argsrepr",
                "kwargsrepr",
                "group_id",
                "group_index",
                "root_id",
                "parent_id",
                "retries",
                "add_to_parent",
                "replaced_task_nesting",
                "chord",
                *PROPERTIES,
            )
        ),
        Setting("task_id", "differs", "reusing an id does not create a second job"),
        Setting("time_limit", "differs", _HARD),
        Setting("priority", "differs", HIGHER_FIRST),
        *(
            Setting(name, "moot", _BROKER)
            for name in (
                "producer",
                "connection",
                "compression",
                "delivery_mode",
                "expiration",
                "mandatory",
                "immediate",
                "publisher",
                "exchange_type",
                "declare",
                "timeout",
                "confirm_timeout",
            )
        ),
        Setting("exchange", "refused", "there is no broker, and so no exchange: name a queue"),
    )
}


def check_options(options: Mapping[str, Any]) -> None:
    """Reject unsupported task options, and warn of unknown ones.

    Raises:
        Unsupported: An option is not supported. The message names it.
        ValueError: `rate_limit` is invalid.
    """
    rate_of(options.get("rate_limit"))
    problem = problem_of("task_serializer", options.get("serializer"))
    if problem:
        raise Unsupported(problem)
    for name, value in options.items():
        option = TASK_OPTIONS.get(name)
        if option is not None and option.treatment == "refused" and value:
            raise Unsupported(f"@task({name}=...) is not supported: {option.note}")
        if option is None and not hasattr(options.get("base"), name):
            warnings.warn(
                f"@task({name}=...) is not a task option{did_you_mean(name, TASK_OPTIONS)}: it becomes an "
                "attribute of the task, and has no other effect",
                NotKept,
                stacklevel=3,
            )


def check_call(name: str, options: Mapping[str, Any]) -> None:
    """Warn of unknown call options. Raises Unsupported for an unsupported serializer."""
    problem = problem_of("task_serializer", options.get("serializer"))
    if problem:
        raise Unsupported(problem)
    for option, value in options.items():
        if option not in CALL_OPTIONS and value is not None:
            warnings.warn(
                f"{option}=... is not a call option{did_you_mean(option, CALL_OPTIONS)}: it has no effect "
                f"on {name}; give the task arguments in kwargs=, and other data in headers=",
                NotKept,
                stacklevel=2,
            )
