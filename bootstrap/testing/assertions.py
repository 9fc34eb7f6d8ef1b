"""Assertions on enqueued jobs."""

from __future__ import annotations

import inspect
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from callboard.core.body import read_body
from callboard.core.checks import did_you_mean
from callboard.core.codec import decode, encode
from callboard.core.definitions.calls import fields_of
from callboard.core.definitions.definition import BoundJob, JobDefinition
from callboard.core.errors import InvalidArgument, UsageError
from callboard.core.job import Job
from callboard.core.registry import arguments_of, registry
from callboard.core.scheduling.replacements import replacements_of
from callboard.core.storage.key_lists import serial_key, spec_of, tenant_and_keys
from callboard.core.storage.unique_keys import bare_key
from callboard.decorators.jobs import FunctionJob
from callboard.testing.queues import store_of
from callboard.testing.report import call_text, listing

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.core.records import NewJob
    from callboard.queue import Queue

JobLike = Job | BoundJob | FunctionJob[Any, Any] | type[Job] | str
"""A job's class, function or registered name. An instance or `function.bind(...)` also specifies arguments."""


@dataclass(frozen=True, slots=True)
class PushedJob:
    """A record of one enqueued job, as returned by `pushed` and `assert_pushed`.

    Attributes:
        id: The job's id.
        name: The job's registered name.
        queue: The queue's name.
        arguments: The arguments by name, without those that were left to their defaults.
        headers: The job's headers.
        delay_s: Seconds before the job may start.
        priority: The job's priority.
        unique: The deduplication key, or None.
        max_attempts: The attempt limit, or None if neither the push nor the job's definition sets it.
        timeout_s: The timeout in seconds, or None if neither the push nor the job's definition sets it.
        tags: The job's tags.
        at_most_once: True if the job must never start twice.
        expires_s: Seconds from the push until the job expires, or None if it never does.
        tenant: The tenant's name, or None.
        keys: The keys of the job's `limit`, sorted.
        serial: The serial key, or None.
        costs: The job's cost under each key where that is not 1.
    """

    id: str
    name: str
    queue: str
    arguments: dict[str, Any]
    headers: dict[str, str]
    delay_s: float
    priority: int
    unique: str | None
    max_attempts: int | None
    timeout_s: float | None
    tags: tuple[str, ...] = ()
    at_most_once: bool = False
    expires_s: float | None = None
    tenant: str | None = None
    keys: tuple[str, ...] = ()
    serial: str | None = None
    costs: dict[str, int] = field(default_factory=dict[str, int])

    def __str__(self) -> str:
        """Return a one-line summary."""
        parts = [f"{call_text(self.name, self.arguments)} on {self.queue!r}"]
        if self.delay_s:
            parts.append(f"in {self.delay_s:g} s")
        if self.priority:
            parts.append(f"priority {self.priority}")
        if self.unique is not None:
            parts.append(f"unique {self.unique!r}")
        if self.headers:
            parts.append(f"headers {self.headers!r}")
        if self.tags:
            parts.append(f"tags {', '.join(self.tags)}")
        if self.at_most_once:
            parts.append("at most once")
        if self.tenant is not None:
            parts.append(f"tenant {self.tenant!r}")
        if self.keys:
            parts.append(f"limit {', '.join(self.keys)}" + (f" with costs {self.costs}" if self.costs else ""))
        if self.serial is not None:
            parts.append(f"serial {self.serial!r}")
        return ", ".join(parts)


def pushed(queue: Queue, job: JobLike | None = None, /, **args: Any) -> list[PushedJob]:
    """List the jobs pushed to a test queue, including those of cron entries and those that have already run.

    Args:
        queue: A queue from `memory_queue` or `inline`. With `queue.named(...)`, only that queue's jobs count.
        job: The class, function or registered name to match; by default, all jobs. An instance or `function.bind(...)`
            also matches its arguments.
        **args: Arguments that the jobs must have. Others may have any value.

    Returns:
        The matching jobs, in the order in which they were pushed.

    Raises:
        UnknownJob: No job is registered under the name.
        InvalidArgument: `job` is not a job or takes no such argument, or `queue` is not a test queue.
    """
    if job is None:
        return [one for one in _all(queue) if args.items() <= one.arguments.items()]
    return list(filter(_wanted(job, args).fits, _all(queue)))


def assert_pushed(queue: Queue, job: JobLike, /, count: int | None = None, **args: Any) -> list[PushedJob]:
    """Assert that a job was pushed with the given arguments.

    Args:
        queue: A queue from `memory_queue` or `inline`. With `queue.named(...)`, only that queue's jobs count.
        job: A job's class, function or registered name. An instance or `function.bind(...)` also matches its arguments.
        count: The exact number of matching pushes. By default, at least one.
        **args: Arguments that the job must have. Others may have any value.

    Returns:
        The matching jobs, in the order in which they were pushed.

    Raises:
        AssertionError: The number of matches is wrong. The message lists what was pushed.
        UnknownJob: No job is registered under the name.
        InvalidArgument: `job` is not a job or takes no such argument, or `queue` is not a test queue.

    Example:
        >>> from callboard import testing
        >>> queue = testing.memory_queue()
        >>> job_id = queue.push(send_receipt.bind(17), priority=5)
        >>> testing.assert_pushed(queue, send_receipt, order_id=17)[0].priority
        5
    """
    wanted = _wanted(job, args)
    everything = _all(queue)
    found = list(filter(wanted.fits, everything))
    if (count is None and found) or len(found) == count:
        return found
    times = "" if count is None else f" {count} times, but {len(found)} times"
    raise AssertionError(f"{wanted} was not pushed{times}; {_describe_pushes(everything, found)}")


def assert_not_pushed(queue: Queue, job: JobLike, /, **args: Any) -> None:
    """Assert that a job was not pushed with the given arguments.

    Args:
        queue: A queue from `memory_queue` or `inline`. With `queue.named(...)`, only that queue's jobs count.
        job: A job's class, function or registered name. An instance or `function.bind(...)` also matches its arguments.
        **args: Arguments that a job must have to match. Others may have any value.

    Raises:
        AssertionError: A matching job was pushed. The message lists what was pushed.
        UnknownJob: No job is registered under the name.
        InvalidArgument: `job` is not a job or takes no such argument, or `queue` is not a test queue.
    """
    wanted = _wanted(job, args)
    everything = _all(queue)
    found = list(filter(wanted.fits, everything))
    if found:
        raise AssertionError(f"{wanted} was pushed {len(found)} times; {_describe_pushes(everything, found)}")


@dataclass(frozen=True, slots=True)
class _Wanted:
    definition: JobDefinition
    arguments: dict[str, Any]

    def __str__(self) -> str:
        return call_text(self.definition.name, self.arguments) if self.arguments else self.definition.name

    def fits(self, job: PushedJob) -> bool:
        if job.name != self.definition.name:
            return False
        given = _with_defaults(self.definition, job.arguments)
        return all(name in given and _equal(given[name], value) for name, value in self.arguments.items())


def _wanted(job: JobLike, args: Mapping[str, Any]) -> _Wanted:
    definition, arguments = _named(job)
    parameters = definition.signature.parameters.values()
    names = [p.name for p in parameters if p.kind is not p.VAR_KEYWORD]
    for name in args:
        if name not in names and len(names) == len(parameters):
            raise InvalidArgument(
                f"job {definition.name!r} takes no argument {name!r}{did_you_mean(name, names)}; it "
                f"takes {definition.signature}",
                job=definition.name,
            )
    return _Wanted(definition, {**arguments, **args})


def _named(job: object) -> tuple[JobDefinition, dict[str, Any]]:
    if isinstance(job, str):
        return registry.get(job), {}
    if isinstance(job, BoundJob):
        return job.definition, job.arguments
    if isinstance(job, FunctionJob):
        function: FunctionJob[Any, Any] = job
        return function.definition, {}
    if isinstance(job, Job):
        return registry.definition_of(job), fields_of(job)
    if isinstance(job, type) and issubclass(job, Job):
        for name in registry.names():
            found = registry.get(name)
            if found.target is job:
                return found, {}
    raise InvalidArgument(f"{job!r} is not a job: give a job's class, function, instance or registered name")


def _all(queue: Queue) -> list[PushedJob]:
    only = queue.only
    jobs = [job for job in store_of(queue).pushed if only is None or job.queue in only]
    replacing = replacements_of(queue.store, [job.id for job in jobs])
    return [_pushed(job, replacing[job.id].key if job.id in replacing else job.unique) for job in jobs]


def _pushed(job: NewJob, unique: str | None) -> PushedJob:
    arguments, options = arguments_of(job.name, job.body), read_body(job.body).options
    headers, tags = options.get("headers", {}), options.get("tags", ())
    return PushedJob(
        job.id,
        job.name,
        job.queue,
        arguments,
        headers,
        job.delay_s,
        job.priority,
        unique and bare_key(unique),
        job.max_attempts,
        job.timeout_s,
        tags,
        job.at_most_once,
        job.expires_s,
        *tenant_and_keys(job.key_spec),
        serial_key(job.key_spec),
        dict(spec_of(job.key_spec or b"").costs),
    )


def _with_defaults(definition: JobDefinition, arguments: Mapping[str, Any]) -> dict[str, Any]:
    given: dict[str, Any] = {}
    for parameter in definition.signature.parameters.values():
        if parameter.kind is inspect.Parameter.VAR_KEYWORD:
            given.update(arguments.get(parameter.name, {}))
        elif parameter.name in arguments:
            given[parameter.name] = arguments[parameter.name]
        elif parameter.default is not inspect.Parameter.empty:
            given[parameter.name] = parameter.default
    return given


def _equal(actual: object, wanted: object) -> bool:
    """Compare values as given, and after serialisation, since a pushed tuple comes back as a list."""
    if actual == wanted:
        return True
    try:
        return bool(actual == decode(encode(wanted)))
    except UsageError:  # not serialisable, so no job can have been pushed with it
        return False


def _describe_pushes(everything: list[PushedJob], found: list[PushedJob]) -> str:
    if not everything:
        return "nothing was pushed"
    marked = [f"{job}   <- this" if job in found else str(job) for job in everything]
    return f"what was pushed:\n{listing(marked)}"
