"""The description of a job that a node publishes, so that others can push it without running its code."""

from __future__ import annotations

from dataclasses import field
from typing import NamedTuple

from callboard.core.definitions.options import JobOptions
from callboard.core.records.admission import KeyLimit
from callboard.core.records.jobs import record


class CronEntry(NamedTuple):
    """One periodic schedule of a job."""

    name: str
    cron: str
    timezone: str
    missed: str
    window_s: float


@record
class JobSpec:
    """A job as its node defines it.

    Attributes:
        fields: The argument names, in order. `required` lists those without a default.
        options: The options from its class or decorator.
        open_ended: It accepts further keyword arguments.
        doc: The first line of its docstring.
        cron: Its periodic schedules.
        types: Each argument's type names, such as `int|None`.
        meets: The needs that its function meets besides its field names; see `argument_fit.py`.
        key_defaults: The text that key patterns use for omitted arguments; see `argument_keys.py`.
        positional: For a Celery or Django task, the names of the parameters that receive its `args`.
        module: The module that defines it. Empty if a function of another module may have made the job.
        limits: The limits that it declares, by key or key prefix.
        circuit_breaker: Its retries are held while all jobs of its name fail.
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
    module: str = ""
    limits: dict[str, KeyLimit] = field(default_factory=dict[str, KeyLimit])
    circuit_breaker: bool = False

    @property
    def names(self) -> tuple[str, ...]:
        """The job's name, and its aliases."""
        return self.name, *(self.options.aliases or ())
