"""The events that another job has taken, although a job with an unchecked history may count on them too."""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING, Final

from callboard.core.durable.children import parent_of
from callboard.core.durable.deploy_findings import Finding
from callboard.core.durable.events import Receiver, answer_in
from callboard.core.durable.history import load_history
from callboard.core.durable.history_format import is_unchecked
from callboard.core.kv.kinds import EVENT
from callboard.core.kv.values import InList
from callboard.core.storage.ids import flow_of

if TYPE_CHECKING:
    from collections.abc import Collection

    from callboard.core.durable.events import Answer
    from callboard.core.ports import JobStore

_EVENTS_MAX: Final = 1_000
"""The events that are read of one mailbox."""


class TakenEvents:
    """A reader of the mailboxes that jobs share. It reads each once, so use it for a short time."""

    def __init__(self, store: JobStore) -> None:
        """Read nothing yet."""
        self._store = store
        self._events = cache(self._read_events)
        self._is_unchecked = cache(lambda job_id: is_unchecked(load_history(store, job_id)))

    def _read_events(self, mailbox_id: str) -> list[Answer]:
        (entries,) = self._store.read_entries([InList(EVENT, mailbox_id, _EVENTS_MAX)]).entries
        return list(map(answer_in, entries))

    def findings(self, job_id: str, awaited: Collection[str], *, may_wait_for_more: bool) -> list[Finding]:
        """Return a finding for each event that another job has taken, and that this one lacks. Raises CodecError.

        Args:
            job_id: A job that has not ended.
            awaited: The events that it is known to wait for.
            may_wait_for_more: Its code may come to other waits, which no replay can tell.
        """
        link = parent_of(self._store, job_id)
        mailbox_ids = list(dict.fromkeys([job_id, *(link.mailbox_ids if link else ()), flow_of(job_id)]))
        receiver, findings = Receiver(job_id, mailbox_ids), dict[str, Finding]()
        events = [(mailbox_id, one) for mailbox_id in mailbox_ids for one in self._events(mailbox_id)]
        for _, event in events:
            is_taken = event.result is not None and event.taker not in ("", job_id) and not event.is_untracked
            if not is_taken or not (event.name in awaited or may_wait_for_more):
                continue
            alike = {mailbox_id: one for mailbox_id, one in events if one.name == event.name}
            if receiver.choose(alike, None) is None and any(map(self._is_unchecked, (job_id, event.taker))):
                findings[event.name] = _finding(event.name, is_awaited=event.name in awaited)
        return list(findings.values())


def _finding(name: str, *, is_awaited: bool) -> Finding:
    cause = f"the event {name!r}, which another job of its workflow or family has taken. An event now counts once"
    remedy = f"send it one of its own, by `callboard send ID {name}`"
    if is_awaited:
        return Finding("hangs", f"it waits for {cause}: {remedy}")
    return Finding("warns", f"it would not get {cause}: if it comes to wait for that, {remedy}")
