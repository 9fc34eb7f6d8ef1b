"""Keeps a tenant's token from reaching another tenant's keys through the jobs that its own job pushes.

The threat: keys are made of arguments, and the holder of a token chooses those. The HTTP API checks the keys of the job
that it is asked to push. But that job may pass an argument on, say to a child with `serial="cart-{cart}"`. By naming
another tenant's cart, the holder would have the child read and write that tenant's state. By a unique key, they could
suppress or replace that tenant's job.

So the API marks its job with a header, which all descendants inherit, and their pushes get the API's check
(`core/definitions/key_scopes.py`). A node can't tell which arguments came from the holder, so it trusts none.
"""

from __future__ import annotations

import logging
from dataclasses import replace
from functools import lru_cache
from hashlib import sha256
from typing import TYPE_CHECKING

from callboard.core.definitions.argument_keys import fill
from callboard.core.definitions.key_scopes import UNIQUE_KINDS, owns_key, patterns_of, refusal_reason, scoped_key
from callboard.core.definitions.options import keys_in
from callboard.core.errors import usage_failure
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
    """The check of one job definition's keys, for pushes by jobs that have one header."""

    def __init__(self, header: str, definition: JobDefinition, patterns: JobOptions) -> None:
        """Prepare the check. `patterns` has those of the job's options that arguments fill in."""
        self._tenant, _, self._shared_digests = header.rpartition(";")
        self._checked = [pattern for pattern in self._patterns_of(definition) if _needs_check(pattern, patterns)]
        # Crafted arguments can also make a key that reads as that of any other job.
        jobs = [registry.get(name) for name in registry.names()] if self._checked else []
        self._of_all_jobs = [pattern for job in jobs for pattern in self._patterns_of(job)]

    def _patterns_of(self, job: JobDefinition) -> list[KeyPattern]:
        shared_keys = [key for key in keys_in(job.options) if _digest(key) in self._shared_digests]
        return patterns_of(job, shared_keys)

    def confine(self, options: JobOptions, words: Mapping[str, str]) -> JobOptions:
        """Return the options with keys that are the tenant's own. `words` has the text of each argument.

        A unique key that could be another's gets a suffix for this tenant, which loses nothing.

        Raises:
            PermanentError: Another kind of key could be another's. A suffix would lose its state or evade its limit.
        """
        tenant = self._tenant if options.tenant is None else options.tenant.name
        # The application's code has chosen the job, so only the token's tenant restricts it.
        token = ApiToken(0, 0, read=False, send=(), cancel=False, name="", push=("*",), tenant=tenant)
        for declared in self._checked:
            pattern = _with_tenant(declared, tenant, words)
            if owns_key(token, pattern, fill(pattern.text, words), [pattern, *self._of_all_jobs]):
                continue
            if options.unique is None or pattern.kind not in UNIQUE_KINDS:
                raise usage_failure(
                    f"job {pattern.job!r} can't be pushed on behalf of a tenant's token: its "
                    f"{refusal_reason(token, pattern)}, or give {pattern.kind}= with the push"
                )
            unique = replace(options.unique, key=scoped_key(options.unique.key, token))
            options = replace(options, unique=unique)
            _warn_scoped(pattern.job, pattern.text)
        return options


def _needs_check(pattern: KeyPattern, filled_in: JobOptions) -> bool:
    option = "unique" if pattern.kind in UNIQUE_KINDS else pattern.kind
    if not getattr(filled_in, option):  # the push gives this key, so it is the application's own choice
        return False
    return not pattern.shared or pattern.kind == "replace"  # sharing a key never allows replacing another's job


def _with_tenant(pattern: KeyPattern, tenant: str, words: Mapping[str, str]) -> KeyPattern:
    """Mark the argument that names the tenant. A child inherits its tenant, so its definition need not say which."""
    argument = next((f"{{{name}}}" for name in pattern.names if words[name] == tenant), None)
    return pattern._replace(tenant=pattern.tenant or argument)


@lru_cache(maxsize=4_096)  # once for each job
def _warn_scoped(job: str, pattern: str) -> None:
    logging.getLogger(__name__).warning(
        "job %s: a key made by unique=%r could be another tenant's, so pushes on behalf of a tenant's token get a key "
        "of their own: add the tenant's argument to the pattern, or give unique= with the push",
        job,
        pattern,
    )
