"""What a node tells others of a job, so that they can push it without running its code."""

from __future__ import annotations

from dataclasses import field
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.definitions.options import JobOptions
from callboard.core.records import UniqueUntil
from callboard.core.records.values import record


class CronEntry(NamedTuple):
    """When a job is pushed by itself: a cron entry without its job."""

    name: str
    cron: str
    timezone: str
    missed: str
    window_s: float


@record
class JobSpec:
    """A job as its node knows it.

    Attributes:
        fields: argument names in order; required ones are named in `required`.
        options: what its class or decorator says.
        open_ended: takes further keyword arguments.
        doc: the first line of its docstring.
        cron: when it is pushed by itself.
        types: what arguments are annotated with: `int|None`, or another type's name.
        meets: what its function is like beside the names of its fields: see `core/definitions/argument_fit.py`.
        key_defaults: what stands in its keys for arguments that are left out: see `core/definitions/argument_keys.py`.
        positional: of a Celery or Django task, the names of the parameters that its `args` go to.
    """

    name: str
    fields: tuple[str, ...] = ()
    required: tuple[str, ...] = ()
    options: JobOptions = JobOptions()
    has_failed_hook: bool = False
    open_ended: bool = False
    doc: str = ""
    cron: tuple[CronEntry, ...] = ()
    types: dict[str, str] = field(default_factory=dict[str, str])
    meets: tuple[str, ...] = ()
    key_defaults: dict[str, str] = field(default_factory=dict[str, str])
    positional: tuple[str, ...] = ()

    if not TYPE_CHECKING:

        def __getattr__(self, name: str) -> Any:
            """Programs that are older than `options` ask for `spec.max_attempts` and the like."""
            if name in _FLAT:
                return _flat(self.options)[name]
            raise AttributeError(f"a JobSpec has no {name!r}")


def _flat(options: JobOptions) -> dict[str, object]:
    """The options that a spec also has as attributes, with their defaults."""
    unique = options.unique
    return {
        "queue": options.queue or "default", "max_attempts": options.max_attempts, "timeout_s": options.timeout_s,
        "backoff": options.backoff, "priority": options.priority or 0, "delay_s": options.delay_s or 0.0,
        "at_most_once": bool(options.at_most_once), "expires_s": options.expires_s,
        "result_ttl_s": options.result_ttl_s, "tags": options.tags or (),
        "unique": None if unique is None else unique.key,
        "unique_until": int(UniqueUntil.DONE if unique is None else unique.holds),
        "unique_period_s": None if unique is None else unique.period_s,
    }


_FLAT: Final = frozenset(_flat(JobOptions()))
