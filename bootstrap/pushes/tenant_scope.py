"""The check of keys for jobs that descend from a push by a tenant's token, whose holder may have chosen them."""

from __future__ import annotations

import logging
from dataclasses import replace
from functools import lru_cache
from hashlib import sha256
from typing import TYPE_CHECKING

from callboard.core.definitions.argument_keys import fill
from callboard.core.definitions.key_scopes import UNIQUE_KINDS, owns_key, patterns_of, refusal_reason, scoped_key
from callboard.core.definitions.options import keys_in
from callboard.core.errors import PermanentError
from callboard.core.grants import ApiToken
from callboard.core.registry import registry

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from callboard.core.definitions.definition import JobDefinition
    from callboard.core.definitions.key_scopes import KeyPattern
    from callboard.core.definitions.options import JobOptions


def encode_scope(tenant: str, shared_keys: Iterable[str]) -> str:
    """Return the header's value: the tenant, and digests of the server's shared patterns, which nodes don't know."""
    return f"{tenant};{','.join(map(_digest, shared_keys))}"


@lru_cache(maxsize=4_096)
def _digest(pattern: str) -> str:
    return sha256(pattern.encode()).hexdigest()[:8]


class TenantScope:
    """The rules of the HTTP API for the keys of one job's definition."""

    def __init__(self, header: str, definition: JobDefinition, patterns: JobOptions) -> None:
        """Check only `patterns`: a key that the push gives is the application's own choice."""
        self._tenant, _, digests = header.rpartition(";")

        def of_job(job: JobDefinition) -> list[KeyPattern]:
            return patterns_of(job, [key for key in keys_in(job.options) if _digest(key) in digests])

        self._own = [
            one
            for one in of_job(definition)
            if (not one.shared or one.kind == "replace")
            and getattr(patterns, "unique" if one.kind in UNIQUE_KINDS else one.kind)
        ]
        self._all = [one for name in registry.names() for one in of_job(registry.get(name))] if self._own else []

    def confine(self, options: JobOptions, words: Mapping[str, str]) -> JobOptions:
        """Return the options, with a scoped unique key if that is not the tenant's own. Raises PermanentError."""
        tenant = self._tenant if options.tenant is None else options.tenant.name
        token = ApiToken(0, 0, read=False, send=(), cancel=False, name="", push=("*",), tenant=tenant)
        for pattern in self._own:
            # A child inherits its tenant, so its definition need not say which argument that is.
            inherited = next((f"{{{name}}}" for name in pattern.names if words[name] == tenant), None)
            own = pattern._replace(tenant=pattern.tenant or inherited)
            if owns_key(token, own, fill(own.text, words), [own, *self._all]):
                continue
            if options.unique is None or own.kind not in UNIQUE_KINDS:
                raise PermanentError(
                    f"job {own.job!r} can't be pushed on behalf of a tenant's token: its "
                    f"{refusal_reason(token, own)}, or give {own.kind}= with the push"
                )
            options = replace(options, unique=replace(options.unique, key=scoped_key(options.unique.key, token)))
            _warn_scoped(own.job, own.text)
        return options


@lru_cache(maxsize=4_096)  # once for each job
def _warn_scoped(job: str, pattern: str) -> None:
    logging.getLogger(__name__).warning(
        "job %s: a key made by unique=%r could be another tenant's, so pushes on behalf of a tenant's token get a key "
        "of their own: add the tenant's argument to the pattern, or give unique= with the push",
        job,
        pattern,
    )
