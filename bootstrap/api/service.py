"""The state that all requests of one API share, with its audit trail in the log and the list of changes."""

from __future__ import annotations

import asyncio
import logging
import math
import threading
import time
from collections import Counter
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from starlette.requests import ClientDisconnect

from callboard.api.jobs import read_waits
from callboard.api.problems import LOG, Refusal
from callboard.backends.forks import notice_fork, renew_in_children
from callboard.backends.store_threads import push_threads_of, threads_of
from callboard.config.api_tokens import now_ms
from callboard.config.own_masks import own_masks
from callboard.core.errors import QueueError
from callboard.core.grants import SIGNED, ApiToken
from callboard.core.monitoring.changes import Changed, record
from callboard.core.monitoring.previews import patterns_with
from callboard.core.revocations import read_revocations

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine

    from starlette.requests import Request

    from callboard.api.limits import Quotas
    from callboard.api.offers import Offers
    from callboard.api.scopes import KeyScopes
    from callboard.client import Client
    from callboard.core.grants import Grant
    from callboard.core.ports import JobStore

_PAUSE_S: Final = 1.0
REVOCATIONS_S: Final = 5.0
TICK_S: Final = 1.0


class ChangeCounter:
    """Adds actions to the list of changes in batches, so that a push stays one call of the store."""

    def __init__(self) -> None:
        """Start no thread until there is something to write."""
        self.after_fork()
        renew_in_children(self)

    def after_fork(self) -> None:
        """Leave the parent's counts to its thread."""
        self._lock = threading.Lock()
        self._counts = Counter[tuple["JobStore", str, str, str]]()
        self._writer: threading.Thread | None = None
        self._closing = threading.Event()

    def count(self, store: JobStore, what: str, queue: str, by: str) -> None:
        """Count one action."""
        notice_fork()
        with self._lock:
            self._counts[store, what, queue, by] += 1
            if self._writer is None:
                # Not a daemon: the last counts are written before the process exits.
                writer = threading.Thread(target=self._write, name="callboard-api-audit", daemon=False)
                writer.start()
                self._writer = writer

    def close(self) -> None:
        """Wait until all counts are written."""
        notice_fork()
        self._closing.set()
        if (writer := self._writer) is not None:
            writer.join()

    def _write(self) -> None:
        while True:
            with self._lock:
                counts, self._counts = self._counts, Counter()
                if not counts:
                    self._writer = None
                    return
            for (store, what, queue, by), number in counts.items():
                try:
                    record(store, Changed(what, queue, by, number=number))
                except QueueError as error:
                    LOG.warning("%d actions of %s are missing in the list of changes: %s", number, by, error)
            self._closing.wait(_PAUSE_S)


def mask_credentials_in_logs() -> None:
    """Keep tokens and links out of the API's log, and out of the access log of a uvicorn that it is mounted in."""
    for name in (LOG.name, "uvicorn.access", "uvicorn.error"):
        logging.getLogger(name).addFilter(_mask)


def _mask(line: logging.LogRecord) -> bool:
    if isinstance(line.args, tuple):
        line.args = tuple(SIGNED.sub("***", one) if isinstance(one, str) else one for one in line.args)
    return True


class SharedRead[T]:
    """A cached read. Callers that find it out of date share one refresh, and its error."""

    def __init__(self, read: Callable[[], Coroutine[Any, Any, T]], ttl_s: float) -> None:
        self._read, self._ttl_s = read, ttl_s
        self._task: asyncio.Task[T] | None = None
        self._fresh_until_s = -math.inf

    async def get(self) -> T:
        """Return a value that is at most `ttl_s` old."""
        task = self._task
        if task is not None and task.done() and time.monotonic() < self._fresh_until_s:
            return task.result()
        if task is None or task.done() or task.get_loop() is not asyncio.get_running_loop():
            task = self._task = asyncio.create_task(self._refresh())
        return await asyncio.shield(task)

    async def _refresh(self) -> T:
        began_s = time.monotonic()
        value = await self._read()
        self._fresh_until_s = began_s + self._ttl_s
        return value


class Service:
    """The store, the offered jobs and the counters.

    Attributes:
        streamed: The number of open streams of each job.
        waits: The waits of those jobs.
        closing: The server is about to stop, so open requests end.
    """

    def __init__(
        self, client: Callable[[], Client], offers: Offers, quotas: Quotas, scopes: KeyScopes, masks: tuple[str, ...]
    ) -> None:
        self._own_masks = masks
        self._make_client, self.offers, self.quotas, self.scopes = client, offers, quotas, scopes
        self.changes = ChangeCounter()
        self.streamed = Counter[str]()
        self.waits = SharedRead(lambda: self.run(partial(read_waits, self.client.store, list(self.streamed))), TICK_S)
        self.closing = False
        self._opened = SharedRead(lambda: asyncio.to_thread(lambda: self.client.store), math.inf)
        self._revoked = SharedRead(lambda: self.run(lambda: read_revocations(self.client.store)), REVOCATIONS_S)

    @cached_property
    def client(self) -> Client:
        """The cluster's client. Its first use may block, so `run` sees to that in a thread."""
        return self._make_client()

    @cached_property
    def masks(self) -> tuple[str, ...]:
        """The names that approvals mask. Read at first use, since Django may be set up after the API is made."""
        return patterns_with(own_masks(self._own_masks))

    async def run[T](self, call: Callable[[], T], *, shares_write: bool = False) -> T:
        """Run a blocking call in one of the store's threads."""
        await self._opened.get()
        return await (push_threads_of if shares_write else threads_of)(self.client.store).run(call)

    async def check_valid(self, grant: Grant) -> None:
        """Refuse an expired or revoked grant. No token passes while revocations can't be read."""
        if now_ms() >= grant.expires_ms:
            kind = "token" if isinstance(grant, ApiToken) else "link"
            raise Refusal(401, "Expired", f"this {kind} has expired: ask for a new one")
        if isinstance(grant, ApiToken) and grant.issued_ms <= (await self._revoked.get()).get(grant.name, -1):
            raise Refusal(401, "Revoked", "this token was revoked: ask for a new one")


class ApiCall(NamedTuple):
    """An authorised request, with the job id and the event name of its path."""

    service: Service
    request: Request
    grant: Grant
    job_id: str
    event: str

    async def hold[T](self, *work: Coroutine[Any, Any, T]) -> T:
        """Return the first result of some long work. Raises when the client leaves, or its grant or the server ends."""
        tasks = [asyncio.create_task(one) for one in (*work, self._watch_client(), self._watch_grant())]
        try:
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            result: T = next(task for task in tasks if task.done()).result()
            return result
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _watch_client(self) -> Any:
        while (await self.request.receive())["type"] != "http.disconnect":
            pass
        raise ClientDisconnect

    async def _watch_grant(self) -> Any:
        while not self.service.closing:
            await self.service.check_valid(self.grant)
            await next_tick()
        raise Refusal(503, "ShuttingDown", "this server is stopping: try again")


async def next_tick() -> None:
    """Sleep until the next full tick, so that the event loop wakes once for all open requests."""
    await asyncio.sleep(TICK_S - time.monotonic() % TICK_S)
