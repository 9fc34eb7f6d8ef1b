"""The list of the leader's periodic tasks. `docs/internals/leader.md` says what each does."""

from typing import Final

from callboard.core.messages import (
    BreakersDue,
    CheckSessionsDue,
    FlowsDue,
    HoursDue,
    MinuteDue,
    OutliersDue,
    PollDue,
    PruneDue,
)

TASKS: Final[dict[tuple[str, type], tuple[str, ...]]] = {
    ("Dispatcher", CheckSessionsDue): ("check_sessions", "check_followers"),
    ("Dispatcher", OutliersDue): ("check_outliers",),
    ("Dispatcher", BreakersDue): ("check_breakers",),
    ("Dispatcher", FlowsDue): ("advance_flows",),
    ("Dispatcher", HoursDue): ("read_hours",),
    ("Dispatcher", MinuteDue): ("record_minute",),
    ("Dispatcher", PruneDue): ("prune",),
    ("Pruner", PruneDue): (
        "watch_store",
        "remove_queues",
        "prune_jobs",
        "sweep_aged",
        "expire_states",
        "sweep_large_results",
        "sweep_tags",
        "sweep_celery",
        "sweep_inboxes",
        "sweep_approvals",
    ),
    ("Scheduler", PollDue): ("fire_cron", "release_debounced", "settle_replaced"),
}
"""The methods that a class runs at each of its timers, in order. Each returns the seconds until it is due again."""


def run_tasks(owner: object, timer: tuple[str, type], *args: object) -> float:
    """Run the tasks of a timer, and return the shortest delay. An error propagates, and skips the later ones."""
    return float(min(getattr(owner, task)(*args) for task in TASKS[timer]))
