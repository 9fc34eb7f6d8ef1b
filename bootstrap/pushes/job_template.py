"""Building job ids and records for a push, from a local definition or from the spec that a live node reports."""

from __future__ import annotations

import os
import time
from dataclasses import fields
from functools import cached_property
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Final, Protocol, runtime_checkable

from callboard.core.body import Body, body_packer, carried, encode_alike, encode_body, encode_instance, read_body
from callboard.core.checks import name_of
from callboard.core.definitions.job_fields import fields_of
from callboard.core.definitions.named_arguments import as_parsed, named_arguments
from callboard.core.definitions.options import (
    CARRIED,
    STORED,
    check_options,
    emptied_in,
    has_patterns,
    parse_options,
    patterns_in,
    without,
)
from callboard.core.definitions.overrides import refuse_placeholders
from callboard.core.definitions.signature_compat import AS
from callboard.core.errors import InvalidArgument
from callboard.core.records import NewJob
from callboard.core.storage.batches import SHARES_MAX_BYTES, batchable
from callboard.core.storage.ids import COUNTS, FLOW_NAME, MEMBER
from callboard.core.storage.key_spec import costs_of
from callboard.core.text.printable import quoted

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from msgpack import Packer

    from callboard.core.definitions.definition import BoundJob, JobDefinition
    from callboard.core.definitions.job_annotations import JobAnnotations
    from callboard.core.definitions.job_spec import JobSpec
    from callboard.core.definitions.options import JobOptions
    from callboard.core.ports import JobStore

SCOPE_HEADER: Final = "tenant_scope"
"""The header of a job that a tenant's token has pushed, and of all jobs that descend from it."""
_RANDOM_BYTES = 10
_HEAD_BYTES = 8


def new_job_id() -> str:
    """Return 32 hex digits: 12 of milliseconds since 1970, then 20 random ones not starting with the batch marker."""
    digits = os.urandom(_RANDOM_BYTES).hex()
    while digits[0] == COUNTS:
        digits = os.urandom(_RANDOM_BYTES).hex()
    return _timestamp_hex() + digits


def new_job_ids(count: int) -> list[str]:
    """Return `count` ids with one timestamp, sorted: appending to an index halves the database's work."""
    timestamp, step = _timestamp_hex(), 2 * _RANDOM_BYTES
    ids: list[str] = []
    while len(ids) < count:
        digits = os.urandom(_RANDOM_BYTES * (count - len(ids))).hex()
        ids += [timestamp + digits[at : at + step] for at in range(0, len(digits), step) if digits[at] != COUNTS]
    return sorted(ids)


def new_batch_ids(count: int) -> list[str]:
    """Return the sorted first ids of `count` job batches, each with its own 60 random bits."""
    timestamp = _timestamp_hex()
    return sorted([f"{timestamp}{COUNTS}{os.urandom(_HEAD_BYTES).hex()[1:]}0000" for _ in range(count)])


def _timestamp_hex() -> str:
    return (time.time_ns() // 1_000_000).to_bytes(6).hex()  # twice as fast as a format string


def job_of_spec(
    spec: JobSpec,
    arguments: Mapping[str, Any],
    given: Mapping[str, Any],
    texts: Mapping[str, str] = MappingProxyType({}),
    definition: JobDefinition | None = None,
    *,
    original: Body | None = None,
) -> NewJob:
    """Validate a job against a node's spec and build its record, as `Queue.prepare` does with a definition.

    Args:
        spec: The job's spec, as reported by a node.
        arguments: Keyword arguments, as plain data.
        given: The push's options, after `due_in`.
        texts: Further arguments, as typed into a shell.
        definition: The local definition, if any. It lets type errors surface before the job reaches a node.
        original: The body of a job that supplies the arguments that are not given.

    Raises:
        InvalidArgument: An argument is missing, unknown or not plain data, or an option is out of range. The spec's own
            options are untrusted, and checked too.
        UnknownOption: An option's name is not known.
    """
    original = original or Body({})
    kept = original.arguments.keys() - {*arguments, *texts}
    found, kinds = named_arguments(spec, {**original.arguments, **arguments}, texts)
    for name, kind in original.types.items():
        if name in kept and f"{name}{AS}{kind}" in spec.meets:
            kinds[name] = kind
    check_options(spec.options, (*STORED, *CARRIED))
    costs_of(dict(spec.options.costs or ()), has_patterns=True)
    parsed, defined = parse_options(given), without(spec.options, emptied_in(given))
    refuse_placeholders(parsed, (*spec.fields, *spec.positional), "a push", found)
    options = parsed.over(defined)
    if (patterns := patterns_in(defined, parsed)) is not None:
        from callboard.core.definitions.argument_keys import filled, key_defaults  # noqa: PLC0415 - only needed for such jobs

        defaults = spec.key_defaults if definition is None else key_defaults(definition)
        options = filled(spec.name, patterns, Body(as_parsed(found, kinds)), defaults, spec.positional).over(options)
    template = JobTemplate(spec.name, options, "default", has_failed_hook=spec.has_failed_hook)
    how = {
        "y": kinds,
        "c": original.by_place,
        "u": {name: tree for name, tree in original.unset.items() if name in kept},
    }
    more = {**carried(options), **{key: value for key, value in how.items() if value}}
    body = encode_body(spec.name, found, more)
    if definition is not None:
        definition.typed(read_body(body))
    job = template.job(id_of(given.get("id")), body)
    if isinstance(job, Debounced) and given.get("id") is not None:
        raise refuse_id(spec.name)
    return job


@runtime_checkable
class JobsTogether(Protocol):
    """A set of jobs that is pushed atomically. See `callboard.Workflow`."""

    @property
    def definitions(self) -> list[JobDefinition]:
        """The definition of each job."""
        ...

    def bound_jobs(self) -> list[BoundJob]:
        """Return each job with its arguments."""
        ...

    def jobs(self, flow_id: str, queue: str, given: Mapping[str, Any]) -> list[NewJob]:
        """Build the records that a push writes: the root job, then all others."""
        ...


class Debounced(NewJob):
    """A job that must go through `push_debounced`, never directly to a store. Its key is in `unique`."""

    __slots__ = ("debounce_s",)
    debounce_s: float


def push_debounced(
    store: JobStore,
    job: Debounced,
    *,
    request_id: str | None = None,
    before_replace: Callable[[str], None] | None = None,
) -> str:
    """Record the job as the latest push for its key, and return the id that these pushes share."""
    from callboard.core.scheduling.debounce import push  # noqa: PLC0415 - only needed for such jobs

    plain = NewJob(**{one.name: getattr(job, one.name) for one in fields(NewJob) if one.name != "unique"})
    return push(store, str(job.unique), plain, job.debounce_s, request_id=request_id, before_replace=before_replace)


def refuse_debounced(job: str, where: str, remedy: str) -> InvalidArgument:
    """Return the error for a debounced job in a context that does not support debouncing."""
    return InvalidArgument(f"job {job!r} is debounced, which does not work {where}: {remedy}", job=job)


def refuse_id(job: str) -> InvalidArgument:
    """Return the error for a debounced job that is pushed with an id."""
    return refuse_debounced(job, "with id=", "all its pushes get one id, and to push it again does no harm")


def refuse_on_duplicate(job: str, where: str) -> InvalidArgument:
    """Return the error for a job that is to raise Duplicate where nobody could catch that."""
    return InvalidArgument(f'job {job!r} has on_duplicate="raise", which does not work {where}: leave it out', job=job)


_NOTHING: Final[Mapping[str, Any]] = MappingProxyType({})
_spare_packers: Final[list[Packer]] = []
"""Reusable packers: creating one takes longer than encoding a job."""


class JobTemplate:
    """The fields shared by all jobs with the same name and options, computed once for any number of pushes."""

    def __init__(
        self,
        name: str,
        options: JobOptions,
        queue: str,
        *,
        has_failed_hook: bool,
        annotations: JobAnnotations | None = None,
        key_owner: str | None = None,
    ) -> None:
        """Take merged, validated options, the fallback `queue`, and the `annotations` of the job's code.

        A unique key belongs to `key_owner`, by default the job's name.
        """
        unique = options.unique
        self._name = name
        self._queue = options.queue or queue
        self._carried = carried(options)
        self._annotations = annotations
        self._literal = options
        self.delay_s = options.delay_s or 0.0
        self.is_unique = unique is not None
        self.replaces = unique is not None and unique.replace
        self.debounce_s = None if unique is None or unique.debounce is None else _debounce_s(name, options)
        self._rest = fields_of(options, self._queue, key_owner or name, has_failed_hook=has_failed_hook)

    @cached_property
    def limited(self) -> bool:
        """True if the jobs need admission, because they have a limit key or a tenant."""
        return self.job("", b"").gate is not None

    @cached_property
    def batchable(self) -> bool:
        """True if the jobs may share a stored batch."""
        return batchable(self.job("", b""))

    @cached_property
    def _has_braces(self) -> bool:
        return has_patterns(self._literal)

    def check_keys(self, jobs: Iterable[BoundJob]) -> None:
        """Raise InvalidArgument if a single push of one of these jobs would, for a name in braces."""
        for job in jobs if self._has_braces else ():
            refuse_placeholders(self._literal, (), "a push", job.arguments)

    def bodies(self, jobs: Sequence[BoundJob], packer: Packer) -> list[bytes]:
        """Encode each job's body. Raises InvalidArgument."""
        bodies = [self.body(jobs[0], packer)]  # the first job shows how such arguments must be encoded
        others = jobs[1:]
        if others and len(bodies[0]) <= SHARES_MAX_BYTES:  # the quick way copies each body twice
            plain = [job.arguments for job in others if not job.by_place and job.first is None]
            if len(plain) == len(others) and (quickly := encode_alike(plain, self._carried, self._annotations, packer)):
                return bodies + quickly
        return bodies + [self.body(job, packer) for job in others]

    def body(self, job: BoundJob, packer: Packer | None = None, also: Mapping[str, Any] = _NOTHING) -> bytes:
        """Encode one job's body, with the extra fields `also`. See `encode_body`. Raises InvalidArgument."""
        more = {**self._carried, "c": job.by_place, **also} if job.by_place or also else self._carried
        if job.definition.positional and job.arguments.get("args"):
            more = {**more, "p": list(job.definition.positional)}
        if job.first is None or self._annotations is None:
            return encode_body(self._name, job.arguments, more, self._annotations, packer)
        return encode_instance(self._name, job.arguments, job.first, more, self._annotations, packer)

    def single(self, job: BoundJob, job_id: str) -> NewJob:
        """Build the record for a single push. Raises InvalidArgument."""
        try:
            packer = _spare_packers.pop()
        except IndexError:  # all are in use
            packer = body_packer()
        body = self.body(job, packer)
        if len(body) <= SHARES_MAX_BYTES:  # a packer never shrinks its buffer
            _spare_packers.append(packer)
        if self.debounce_s is not None:
            return self.job(job_id, body)
        return NewJob(job_id, self._name, self._queue, body, *self._rest)

    def job(self, job_id: str, body: bytes) -> NewJob:
        """Build a job's record from its encoded body."""
        if self.debounce_s is None:
            return NewJob(job_id, self._name, self._queue, body, *self._rest)
        job = Debounced(job_id, self._name, self._queue, body, *self._rest)
        job.debounce_s = self.debounce_s
        return job


def _debounce_s(name: str, options: JobOptions) -> float | None:
    if name == FLOW_NAME:
        raise InvalidArgument("a workflow can't be debounced: debounce a job that pushes or runs it")
    if options.on_duplicate == "raise":
        raise refuse_debounced(name, 'with on_duplicate="raise"', "its last push wins, so none is a duplicate")
    if options.delay_s:
        raise refuse_debounced(name, "with a delay or an eta", "both say when it may start, so leave one out")
    return None if options.unique is None else options.unique.debounce_s


def id_of(given: object) -> str:
    """Validate a given job id, or generate one for None. Raises InvalidArgument."""
    if given is None:
        return new_job_id()
    if not isinstance(given, str):
        raise InvalidArgument(f"id must be a string, not {type(given).__name__}: give str(...) of a UUID or a number")
    if MEMBER in given:
        raise InvalidArgument(
            f"id must be without {MEMBER!r}, which marks the ids of child jobs and of a workflow's "
            f'jobs, not {quoted(given)}: to make an id from a job_id, use job_id.replace("~", "+")'
        )
    return name_of(given, "id")
