"""Revoking tasks: a fixed number of store calls for each page of them."""

from __future__ import annotations

import signal
import time
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from celery import states
from celery.backends.base import DisabledBackend

from callboard.backends.clock import tag_time_us
from callboard.celery_broker.apps import local_app
from callboard.celery_broker.backend import Backend
from callboard.celery_broker.native_results import is_native
from callboard.celery_broker.native_tasks import is_sent
from callboard.core import tags
from callboard.core.celery_broker import catalog, endings, native, revoked
from callboard.core.celery_broker.messages import message_of
from callboard.core.celery_broker.names import job_id_of, later_job_id, unescape
from callboard.core.errors import CodecError
from callboard.core.kv.values import Change, Move
from callboard.core.lifecycle import LIVE, Event
from callboard.core.records import CancelResult, JobState
from callboard.core.storage.job_states import in_parts

if TYPE_CHECKING:
    from collections.abc import Container, Iterable, Iterator, Sequence

    from callboard.core.celery_broker.messages import Message
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord, NewJob
    from callboard.queue import Queue

    Task = tuple[JobRecord, Message]


_PAGE: Final = 200
_PUSH_MAX_BYTES: Final = 4 << 20


def live_tasks(jobs: Iterable[JobRecord]) -> Iterator[Task]:
    """Yield those of these jobs that are tasks and have not ended, with their messages."""
    for job in jobs:
        if job.state in LIVE and (message := message_of(job)) is not None and not message.revoked:
            yield job, message


def find_tasks(store: JobStore, task_ids: Iterable[object]) -> list[Task]:
    """Return the live jobs of these tasks, including their retries."""
    first_ids = list(map(job_id_of, task_ids))
    job_ids = list(dict.fromkeys([*first_ids, *tags.newest_ids(store, first_ids)]))
    return [task for page in in_parts(job_ids, _PAGE) for task in live_tasks(store.records(page))]


def record_revoked(store: JobStore, keys: Iterable[str]) -> None:
    """Store revoked ids or stamps. No task that is sent after this returns will start."""
    is_seen_at_once = revoked.are_workers_reading(store)
    revoked.revoke(store, keys)
    if not is_seen_at_once:
        time.sleep(revoked.CACHE_TTL_S)  # until each worker's copy has expired


class Revocation:
    """One `revoke` command."""

    def __init__(self, queue: Queue, *, terminate: bool, signal_name: object, workers: Container[object]) -> None:
        """With `terminate`, running tasks are stopped too. `signal_name` is as Celery takes it, or a number.

        `workers` are the nodes of Celery's own workers, which terminate their tasks themselves.
        """
        self._workers = workers
        self._queue, self._store = queue, queue.store
        self._terminate = terminate
        names_by_number = {str(member.value): member.name for member in signal.Signals}
        name = names_by_number.get(str(signal_name), str(signal_name))
        self._is_soft = name.upper().removeprefix("SIG") == "USR1"

    def revoke(self, task_ids: Sequence[str]) -> None:
        """Keep these tasks from starting, also those that are not sent yet."""
        record_revoked(self._store, map(job_id_of, task_ids))
        for page in in_parts(task_ids, _PAGE):
            tasks = find_tasks(self._store, page)
            self.cancel(tasks)
            names = dict.fromkeys(page, "") | {message.task_id: message.task for _, message in tasks}
            for job, message in tasks:
                goes_on = job.state is JobState.RUNNING and job.started_ms is not None and not self._terminate
                if goes_on or endings.has_failed(job):
                    names.pop(message.task_id, None)
            for task_id in self._cancel_native([task_id for task_id, name in names.items() if not name]):
                del names[task_id]
            _mark_revoked(names)

    def _cancel_native(self, task_ids: Sequence[str]) -> set[str]:
        """Cancel native tasks that are not sent yet, since they may wait for longer than a revocation lasts.

        Return the ids of the native tasks that run or have ended, and so keep their state.
        """
        by_job = dict(zip(native.job_ids_of(self._store, task_ids), task_ids, strict=True))
        too_late: set[str] = set()
        for job in filter(_is_readable_native, self._store.records(list(by_job))):
            if job.state not in LIVE or (job.state is JobState.RUNNING and not self._terminate):
                too_late.add(by_job[job.id])
            elif not is_sent(self._store, job):
                self._queue.cancel(job.id)
        return too_late

    def cancel(self, tasks: Sequence[Task]) -> None:
        """Cancel jobs, and have a node report that: only there are the task's backend, chord and signals."""
        # A notice would replace a task's failure, also that of a running one which fails before the write below.
        may_end = [
            (job, message)
            for job, message in tasks
            if not endings.has_failed(job) and (self._terminate or job.state is not JobState.RUNNING)
        ]
        for page in _pages(may_end):
            changes = [Change(moves=[Move(job.id, Event.CANCEL, needed=True)]) for job, _ in page]
            were_waiting = self._store.apply_changes(changes, durable=True).done
            notices: list[NewJob] = []
            for (job, message), was_waiting in zip(page, were_waiting, strict=True):
                if was_waiting:
                    notices.append(_notice(job, message, "revoked"))
                elif self._terminate and job.node not in self._workers and self._stop(job):
                    notices.append(_notice(job, message, "terminated"))
            self._push(notices)

    def _stop(self, job: JobRecord) -> bool:
        """Stop a running task. Return False if it has ended."""
        if self._is_soft and job.node:
            facts = catalog.read_nodes(self._store, [job.node]).get(job.node, {})
            if facts.get(revoked.TAKES_SIGNALS):
                revoked.request_signal(self._store, job.node, job.id)
                return True
        return self._queue.cancel(job.id) is not CancelResult.TOO_LATE

    def _push(self, notices: Sequence[NewJob]) -> None:
        if not notices:
            return
        first = {job.id: job for job in (replace(one, id=one.id.rpartition("+")[0]) for one in notices)}
        indexed = set(tags.newest_ids(self._store, list(first)))
        tags.index(self._store, [*(job for job in first.values() if job.id not in indexed), *notices], tag_time_us())
        self._store.push(notices)


def _is_readable_native(job: JobRecord) -> bool:
    try:
        return is_native(job)
    except CodecError:  # this process lacks the payload key, and the revoked id has to do
        return False


def _pages(tasks: Sequence[Task]) -> Iterator[list[Task]]:
    """Split tasks so that their notices, which repeat their messages, fit into one push."""
    page: list[Task] = []
    size_bytes = 0
    for task in tasks:
        page.append(task)
        size_bytes += len(task[0].body)
        if len(page) == _PAGE or size_bytes > _PUSH_MAX_BYTES:
            yield page
            page, size_bytes = [], 0
    if page:
        yield page


def _notice(job: JobRecord, message: Message, how: str) -> NewJob:
    """Return the job that reports a task as "revoked" or "terminated"."""
    queue = unescape(job.queue)
    message = message.with_properties(delivery_tag=f"revoked {message.delivery_tag}")._replace(revoked=how)
    notice = catalog.job_of(queue, message, catalog.TaskOptions(at_most_once=False))
    return replace(notice, id=later_job_id(notice.id, queue, message.delivery_tag))


def _mark_revoked(names: dict[str, str]) -> None:
    """Store the state REVOKED now, since it may be long until a node has a free slot. `names` is by task id."""
    for name in set(names.values()):
        app = local_app(name)
        if app is None or isinstance(app.backend, DisabledBackend):
            continue
        task_ids = [task_id for task_id, task in names.items() if task == name]
        if isinstance(app.backend, Backend):
            app.backend.mark_all_as_revoked(task_ids)
            continue
        for task_id in task_ids:
            if app.backend.get_state(task_id) in (states.PENDING, states.RETRY):
                app.backend.mark_as_revoked(task_id, "revoked")
