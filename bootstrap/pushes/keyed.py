"""Pushes of jobs whose keys or tags derive from their arguments, so that each has its own options."""

from __future__ import annotations

from dataclasses import replace
from functools import cached_property
from types import MappingProxyType
from typing import TYPE_CHECKING, Any

from callboard.core.body import read_body
from callboard.core.definitions.argument_keys import filled, key_defaults, key_words
from callboard.core.definitions.options import JobOptions
from callboard.core.storage.batches import batchable
from callboard.pushes.job_template import JobTemplate

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from msgpack import Packer

    from callboard.core.definitions.definition import BoundJob, JobDefinition
    from callboard.core.records import NewJob


class KeyedTemplate(JobTemplate):
    """A template that derives a separate template for each job."""

    def __init__(
        self, definition: JobDefinition, options: JobOptions, patterns: JobOptions, queue: str, scope: str | None = None
    ) -> None:
        """Keep the merged options, the `patterns` among them that arguments fill in, and the pushing job's scope."""
        super().__init__(
            definition.name,
            options,
            queue,
            has_failed_hook=definition.has_failed_hook,
            annotations=definition.annotations,
        )
        self._only_tags = replace(patterns, tags=None) == JobOptions()
        self._has_failed_hook = definition.has_failed_hook
        self._options = options
        self._literal = JobOptions(
            unique=None if patterns.unique else options.unique, serial=None if patterns.serial else options.serial
        )
        self._patterns = patterns
        self._defaults = key_defaults(definition)
        self._positional = definition.positional
        self._scope = None
        if scope is not None:
            from callboard.pushes.tenant_scope import TenantScope  # noqa: PLC0415 - only needed for such jobs

            self._scope = TenantScope(scope, definition, patterns)

    @cached_property
    def limited(self) -> bool:
        """True if the jobs need admission, which the patterns show without any arguments."""
        return super().job("", b"").gate is not None

    @cached_property
    def batchable(self) -> bool:
        """True if the jobs may share a stored batch. Keys prevent that; tags do not, as they are in each body."""
        return self._only_tags and batchable(self.job("", b""))

    def bodies(self, jobs: Sequence[BoundJob], packer: Packer) -> list[bytes]:
        """Encode each job's body. Raises InvalidArgument."""
        return [self.body(job, packer) for job in jobs]

    def body(
        self, job: BoundJob, packer: Packer | None = None, also: Mapping[str, Any] = MappingProxyType({})
    ) -> bytes:
        """Encode one job's body with its own keys. Raises InvalidArgument."""
        return self._own(super().body(job, packer, also)).body(job, packer, also)

    def single(self, job: BoundJob, job_id: str) -> NewJob:
        """Build the record for a single push. Raises InvalidArgument."""
        return self._own(super().body(job)).single(job, job_id)

    def job(self, job_id: str, body: bytes) -> NewJob:
        """Build a job's record from its encoded body."""
        return super().job(job_id, body) if self._only_tags else self._own(body).job(job_id, body)

    def _own(self, body: bytes) -> JobTemplate:
        source = self._name, self._patterns, read_body(body), self._defaults, self._positional
        options = filled(*source).over(self._options)
        if self._scope is not None:
            options = self._scope.confine(options, key_words(*source))
        return JobTemplate(
            self._name,
            options,
            self._queue,
            has_failed_hook=self._has_failed_hook,
            annotations=self._annotations,
        )
