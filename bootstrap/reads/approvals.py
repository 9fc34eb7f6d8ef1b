"""The one view of open approvals, for Python, the command line, the dashboard and the HTTP API."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import UTC, datetime
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from callboard.config.own_masks import own_masks
from callboard.core.checks import lookup_id, text, whole
from callboard.core.durable.approvals import Prompt, index_page, open_waits, prompt_in, question_id
from callboard.core.durable.events import awaited_at
from callboard.core.durable.steps import WaitKind
from callboard.core.errors import CodecError
from callboard.core.grants import LINK_MAX_S
from callboard.core.kv.kinds import APPROVAL, DATA
from callboard.core.kv.store import entries_by_id
from callboard.core.monitoring.overview import Total
from callboard.core.monitoring.previews import CUT, patterns_with, preview
from callboard.core.storage.job_states import in_parts
from callboard.core.storage.key_lists import tenant_and_keys
from callboard.core.storage.store_clock import instant
from callboard.core.text.printable import json_text, printable, printable_lines

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from datetime import timedelta

    from callboard.core.kv.values import KvEntry
    from callboard.core.ports import JobStore

PAGE_JOBS: Final = 50
COUNT_MAX: Final = 1_000
"""The number of jobs that a count, a page or the approvals of one workflow are taken from, at most."""
_SUMMARY_MAX: Final = 300
_WHOLE: Final = 1 << 20
"""A preview's limit that cuts no details."""


@dataclass(frozen=True, slots=True)
class Approval:
    """A question that waits for an answer, as `Queue.approvals` returns it and an `on_approval` hook gets it.

    Attributes:
        job_id: The id of the job that waits.
        name: The name of the event that answers it.
        question: The wait's `question`. For an agent, the tool's name.
        details: The wait's `details`. For an agent, the call's arguments.
        job_name: The job's registered name.
        queue: The job's queue.
        tenant: The job's tenant, if any.
        asked_at: The start of the wait.
        expires_at: Its deadline, or None.
        unreadable: Why `question` and `details` are empty, such as a missing payload key; otherwise empty.
    """

    job_id: str
    name: str
    question: str = field(repr=False)
    details: dict[str, Any] = field(repr=False, hash=False)
    job_name: str
    queue: str
    tenant: str | None
    asked_at: datetime
    expires_at: datetime | None
    unreadable: str = ""

    @property
    def summary(self) -> str:
        """One line for people, with secrets masked, such as "refund (order: 60, cents: 500)"."""
        if self.unreadable:
            return f"(it can't be read: {self.unreadable})"
        return summary_of(self.question, self.details, patterns_with(own_masks()))

    def link(self, by: str = "", expires: float | timedelta | None = None) -> str:
        """Return a signed URL whose page shows this question, and takes an answer and a reason. Raises as `Queue.link`.

        Args:
            by: The person who gets the link, and is recorded as having answered.
            expires: The link's lifetime. By default it lasts until the wait's deadline, but 30 days at most.
        """
        from callboard.config.api_tokens import make_link  # noqa: PLC0415 - only needed with the HTTP API

        left_s = LINK_MAX_S if self.expires_at is None else (self.expires_at - datetime.now(UTC)).total_seconds()
        return make_link(
            self.job_id,
            read=False,
            send=self.name,
            cancel=False,
            by=by,
            expires=min(max(left_s, 0) + 60, LINK_MAX_S) if expires is None else expires,
        )


def key_of(approval: Approval) -> str:
    """Return what a form submits, so that a stale page can't answer a later question of the same name."""
    return f"{question_id(approval.job_id, approval.name)} {approval.asked_at.isoformat()}"


def masked(details: dict[str, Any], masks: tuple[str, ...]) -> dict[str, Any]:
    """Return all details as JSON's types, with secrets masked."""
    return dict(preview(details, _WHOLE, masks))


def detail_texts(details: dict[str, Any], masks: tuple[str, ...]) -> list[tuple[str, str]]:
    """Return each detail's name and whole text, with secrets masked and control characters made visible."""
    return [
        (printable(name), printable_lines(value) if isinstance(value, str) else json_text(value))
        for name, value in masked(details, masks).items()
    ]


def summary_of(question: str, details: dict[str, Any], masks: tuple[str, ...]) -> str:
    """Return a question and the first of its details on one line."""
    line = ", ".join(f"{name}: {value}" for name, value in detail_texts(details, masks))
    if len(line) > _SUMMARY_MAX:
        line = line[:_SUMMARY_MAX] + CUT
    return printable(f"{question} ({line})" if line else question)


def read_page(store: JobStore, tenant: str | None = None, first: int = 0) -> tuple[list[Approval], int | None]:
    """Return the oldest approvals from a position on, and the next page's position, if there is one."""
    found: list[Approval] = []
    for _ in range(COUNT_MAX // PAGE_JOBS):  # past the jobs that have ended, until the leader unlists them
        entries, after = index_page(store, tenant, first, PAGE_JOBS)
        found += [one for one in _approvals(store, entries) if tenant in (None, one.tenant)]
        if after is None:
            return found, None
        first = after
        if len(found) >= PAGE_JOBS:
            break
    return found, first


def list_approvals(store: JobStore, job_id: str | None, tenant: str | None, limit: int | None) -> list[Approval]:
    """See `Queue.approvals`."""
    tenant = None if tenant is None else text(tenant, "tenant")
    found = (
        _all_pages(store, tenant)
        if job_id is None
        else (one for one in approvals_under(store, lookup_id(job_id)) if tenant in (None, one.tenant))
    )
    return list(islice(found, None if limit is None else whole(limit, "limit", 1, 1 << 30)))


def _all_pages(store: JobStore, tenant: str | None) -> Iterator[Approval]:
    first: int | None = 0
    while first is not None:
        page, first = read_page(store, tenant, first)
        yield from page


def approvals_of(store: JobStore, *job_ids: str) -> list[Approval]:
    """Return these jobs' own approvals."""
    return _approvals(store, sorted(entries_by_id(store, APPROVAL, job_ids).values(), key=lambda entry: entry.position))


def approvals_under(store: JobStore, job_id: str) -> list[Approval]:
    """Return the approvals that an event for this job or workflow reaches: its own, and its descendants'."""
    waiters = [waiter for waiter, wait in awaited_at(store, job_id, COUNT_MAX).items() if wait.what is WaitKind.EVENT]
    return approvals_of(store, *{job_id, *waiters})


def is_open(store: JobStore, approval: Approval) -> bool:
    """Return True if this very question still waits for its answer."""
    return key_of(approval) in map(key_of, approvals_of(store, approval.job_id))


def count_approvals(store: JobStore) -> Total:
    """Count the open approvals without reading their questions."""
    entries, after = index_page(store, None, 0, COUNT_MAX)
    return Total(len(open_waits(store, entries)), at_least=after is not None)


def _approvals(store: JobStore, entries: Sequence[KvEntry]) -> list[Approval]:
    waits, found = open_waits(store, entries), list[Approval]()
    jobs = {job.id: job for part in in_parts(list({one.job_id for one in waits})) for job in store.records(part)}
    questions = entries_by_id(store, DATA, [question_id(one.job_id, one.name) for one in waits])
    for job_id, name, since_ms, until_ms in waits:
        if (job := jobs.get(job_id)) is not None and (entry := questions.get(question_id(job_id, name))) is not None:
            try:
                prompt, unreadable = prompt_in(entry), ""
            except CodecError as error:
                prompt, unreadable = Prompt("", {}), error.message
            found.append(
                Approval(
                    job_id,
                    name,
                    *prompt,
                    job.name,
                    job.queue,
                    tenant_and_keys(job.key_spec)[0],
                    instant(since_ms),
                    None if until_ms is None else instant(until_ms),
                    unreadable,
                )
            )
    return found
