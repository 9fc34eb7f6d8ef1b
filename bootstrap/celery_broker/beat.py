"""The beat process: the app's own scheduler, with each tick recorded in the transaction that enqueues its task."""

from __future__ import annotations

import json
import math
import os
import shutil
import socket
import sys
import threading
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from celery import beat, signals

from callboard.backends import job_secrets
from callboard.backends.executors.app import import_app
from callboard.celery_broker.apps import load_app
from callboard.celery_broker.options import NodeOptions
from callboard.celery_broker.publisher import job_writer
from callboard.connections import default_queue
from callboard.core.celery_broker.beat import BEAT, Term
from callboard.core.errors import Conflict, StoreUnavailable
from callboard.core.kv.values import Drop
from callboard.reads.results import with_retries

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.kv.values import Put
    from callboard.core.records import NewJob

_EPOCH: Final = datetime.fromtimestamp(0, UTC)
_US: Final = timedelta(microseconds=1)
_SOCKET_TIMEOUT_S: Final = 30  # as in `celery beat`


class Ticks:
    """The record of a scheduler's ticks.

    For a scheduler whose state is a local file, the record is the state. One with a database of its own saves a tick
    after sending it, and the record covers only that gap.
    """

    def __init__(self, scheduler: Any, term: Term) -> None:
        """Take over the scheduler's sending."""
        self._scheduler, self._term, self._store = scheduler, term, default_queue().store
        self._is_local = isinstance(scheduler, beat.PersistentScheduler) or type(scheduler).sync is beat.Scheduler.sync
        self._unsaved: list[str] = []
        scheduler.apply_async = partial(self._send, scheduler.apply_async)

    def restore(self) -> None:
        """Tell the scheduler of the ticks that earlier terms have sent."""
        recorded, new = self._term.read_ticks(self._store), list["Put"]()
        for entry in list(self._scheduler.schedule.values()):
            tick_id = self._term.tick_id(entry.name)
            if not self._is_local:
                if tick_id in recorded:
                    self._scheduler.reserve(entry)
            elif tick_id in recorded:
                entry.last_run_at = (_EPOCH + recorded.pop(tick_id) * _US).astimezone(entry.default_now().tzinfo)
            else:  # or an interval would begin anew with each deploy
                new.append(self._tick(entry.name, entry.last_run_at))
        self._write(new)
        self._unsaved += recorded
        self.save()

    def save(self) -> None:
        """Have the scheduler save its state, and delete the records that are no longer needed."""
        if self._unsaved:
            self._scheduler.sync()
            self._write([Drop(BEAT, tick_id) for tick_id in self._unsaved])
            self._unsaved.clear()

    def _tick(self, name: str, at: datetime) -> Put:
        return self._term.tick(name, (at.astimezone(UTC) - _EPOCH) // _US)

    def _send(self, send: Any, entry: Any, *args: Any, **options: Any) -> Any:
        tick = self._tick(entry.name, datetime.now(UTC))
        if not self._is_local:
            self._unsaved.append(tick.id)
        mark = job_writer.set(partial(self._push, tick))
        try:
            return send(entry, *args, **options)
        finally:
            job_writer.reset(mark)

    def _push(self, tick: Put, job: NewJob) -> bool:
        try:
            self._write([tick], [job])
        except Conflict:
            return False
        return True

    def _write(self, writes: Sequence[Put | Drop], jobs: Sequence[NewJob] = ()) -> None:
        try:
            if with_retries(lambda: self._term.write(self._store, writes, jobs), math.inf):
                return
            reason = "another node has taken over"
        except StoreUnavailable as error:
            reason = error.message
        print(f"beat stops: {reason}", file=sys.stderr, flush=True)  # noqa: T201 - the node logs it
        os._exit(1)  # after an exception, the scheduler would save the tick as sent


def main() -> None:
    """Run the scheduler until standard input closes, which it also does when the node dies."""
    term, secrets, folder = json.loads(sys.stdin.readline())
    job_secrets.keep(secrets)
    stopping = threading.Event()

    def wait_for_stop() -> None:
        os.read(0, 1)
        stopping.set()

    threading.Thread(target=wait_for_stop, daemon=True).start()
    options = NodeOptions.inherited()
    import_app((), ())
    app = load_app(options.app)
    app.loader.init_worker()
    import_app(options.modules, ())
    app.finalize()
    app.log.setup(options.log_level.upper())
    socket.setdefaulttimeout(_SOCKET_TIMEOUT_S)
    try:
        service = beat.Service(
            app,
            schedule_filename=str(Path(folder, "schedule")),
            scheduler_cls=options.scheduler or app.conf.beat_scheduler,
        )
        ticks = Ticks(service.scheduler, Term(*term))
        signals.beat_init.send(sender=service)
        ticks.restore()
        while not stopping.is_set():
            pause_s = service.scheduler.tick()
            ticks.save()
            stopping.wait(max(pause_s or 0, 0))
        service.sync()
    finally:
        shutil.rmtree(folder, ignore_errors=True)  # the node may have died
