"""The checks that keep the ids, keys and tags of a push within its token's tenant and jobs."""

from __future__ import annotations

import re
from dataclasses import replace
from typing import TYPE_CHECKING, Final, cast

from callboard.api.problems import LOG, Refusal
from callboard.core.body import read_body
from callboard.core.definitions.argument_keys import fill, key_defaults, key_words
from callboard.core.definitions.key_scopes import (
    UNIQUE_KINDS,
    owns_key,
    owns_tag,
    patterns_of,
    refusal_reason,
    scoped_key,
)
from callboard.core.grants import matches
from callboard.core.registry import registry
from callboard.core.scheduling.cron_reads import declared_schedules
from callboard.core.storage.ids import CHILD
from callboard.core.storage.unique_keys import bare_key
from callboard.pushes.job_template import SCOPE_HEADER, Debounced
from callboard.pushes.tenant_scope import encode_scope

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from callboard.core.definitions.definition import JobDefinition
    from callboard.core.definitions.key_scopes import KeyPattern
    from callboard.core.grants import ApiToken
    from callboard.core.ports import JobStore
    from callboard.core.records import NewJob

_RESERVED_ID: Final = re.compile(
    rf"cron:|cron-digest:|undo\.|{re.escape(CHILD)}|key-[0-9a-f]{{32}}\Z"
    r"|edited-[0-9a-f]{24}\Z"
)
_UUID_5: Final = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-5[0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12}")


def check_id(store: JobStore, token: ApiToken, job_id: str) -> None:
    """Raise Refusal unless the token may give a job this id."""
    if token.tenant is not None:
        cause = "a tenant's token may not choose an id, since all tenants share the ids"
    elif token.ids and not matches(job_id, token.ids):
        cause = f"this token may only choose ids like {', '.join(token.ids)}"
    elif _RESERVED_ID.match(job_id) and store.job(job_id) is None:  # to repeat a push takes no id away
        cause = "callboard gives ids of this form to its own jobs"
    elif _UUID_5.fullmatch(job_id) and any(row.job.name.startswith("beat:") for row in declared_schedules(store)):
        cause = "the tasks of this store's Celery beat entries have UUIDs of version 5 as their ids"
    else:
        return
    raise Refusal(403, "Forbidden", f"{cause}: leave the id out, and send an Idempotency-Key header")


class KeyScopes:
    """The keys and tags of all jobs that this process defines."""

    def __init__(self, shared_keys: Collection[str]) -> None:
        """Take the patterns that are not checked."""
        self._shared_keys = shared_keys
        self._cached: tuple[tuple[str, ...], list[KeyPattern]] = (), []
        self._warned: set[str] = set()

    def headers(self, token: ApiToken) -> dict[str, str]:
        """Return the headers by which nodes check the jobs that this token's job pushes."""
        return {} if token.tenant is None else {SCOPE_HEADER: encode_scope(token.tenant, self._shared_keys)}

    def confine(self, token: ApiToken, definition: JobDefinition, job: NewJob, tags: Sequence[str]) -> NewJob:
        """Return the job, with a scoped unique key if that is not the token's own. Raises Refusal for other keys."""
        for tag in tags:
            if not owns_tag(token, tag, self._patterns()):
                raise Refusal(403, "KeyOutOfScope", f"the tag {tag!r} has the form of another tenant's: choose another")
        if not (patterns := patterns_of(definition, self._shared_keys)):
            return job
        words = key_words(job.name, definition.options, read_body(job.body), key_defaults(definition))
        is_delayed = job.delay_s > (definition.options.delay_s or 0)
        for own in patterns:
            if not owns_key(token, own, fill(own.text, words), self._patterns()):
                if own.kind not in UNIQUE_KINDS:  # a scoped key would lose its state, or evade its limit
                    raise Refusal(403, "KeyOutOfScope", f"the job's {refusal_reason(token, own)}")
                job = _with_unique(job, _of_token(str(job.unique), token))
                self._warn_scoped(own)
            elif own.kind == "unique" and own.shared and token.tenant and is_delayed:
                raise Refusal(
                    403,
                    "Forbidden",
                    "all tenants share this job's unique key, so a delay would block the others: push it without one",
                )
        return job

    def _patterns(self) -> list[KeyPattern]:
        if (names := registry.names()) != self._cached[0]:
            self._cached = names, [one for name in names for one in patterns_of(registry.get(name), self._shared_keys)]
        return self._cached[1]

    def _warn_scoped(self, own: KeyPattern) -> None:
        if own.job not in self._warned:
            self._warned.add(own.job)
            LOG.warning(
                "job %s: a key made by unique=%r could be another tenant's or job's, so the token got a key of "
                "its own, which pushes from Python don't share: give the pattern a prefix, the tenant's "
                "argument, and a separator that no other argument contains",
                own.job,
                own.text,
            )


def _of_token(stored: str, token: ApiToken) -> str:
    """Return the token's variant of a stored key, which still belongs to the same job."""
    bare = bare_key(stored)
    return scoped_key(bare, token) + stored.removeprefix(bare)


def _with_unique(job: NewJob, key: str) -> NewJob:
    copy = replace(job, unique=key)
    if isinstance(job, Debounced):
        cast("Debounced", copy).debounce_s = job.debounce_s
    return copy
