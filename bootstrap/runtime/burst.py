"""`callboard node --burst`: a thread that stops its node when the work that is due is done."""

from __future__ import annotations

import threading
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from callboard.backends.threads import started
from callboard.core.checks import DELAY_MAX_S
from callboard.core.errors import QueueError, Unavailable
from callboard.core.monitoring.burst import Burst
from callboard.core.monitoring.due_work import describe_left, read_due_work

if TYPE_CHECKING:
    from collections.abc import Generator

    from callboard.actors.framework.base import Parts
    from callboard.core.monitoring.burst import BurstEnd
    from callboard.core.records import SessionView
    from callboard.runtime.node import Node

_CHECK_S: Final = 0.25
_LINES_MAX: Final = 20


@contextmanager
def stopping_when_done(node: Node) -> Generator[None]:
    """Stop a started node when it is done. Raises QueueError at the exit if it has given up instead."""
    errors: list[Exception] = []
    closing = threading.Event()
    before_close = node.before_close

    def close() -> None:
        closing.set()
        before_close()

    def watch() -> None:
        try:
            _wait_until_done(node, closing)
        except Exception as error:  # noqa: BLE001 - the main thread raises it
            if not closing.is_set():  # else its store may be closed
                errors.append(error)
                node.stop(None, "burst failed")

    node.before_close = close
    started(watch, "callboard-burst")
    yield
    if errors:
        raise errors[0]


def _wait_until_done(node: Node, closing: threading.Event) -> None:
    parts = node.parts
    ttl_s = max(parts.config.lease_ttl_s, parts.config.session_ttl_s)
    burst = Burst(parts.info.boot_id, ttl_s, parts.clock.boot_s(), may_lead=parts.config.lead)
    while not closing.wait(_CHECK_S):
        try:
            end = _check(parts, burst)
        except Unavailable as error:
            end = burst.fault(error.message, parts.clock.boot_s())
        if end is not None and end.error:
            raise QueueError(end.error)
        if end is not None:
            node.stop(DELAY_MAX_S, "burst done")  # a job that has started just now may take its time
            return


def _check(parts: Parts, burst: Burst) -> BurstEnd | None:
    """Look at the node and the store once. If the node is done, log what is left."""
    now_s = parts.clock.boot_s()
    pools = list(parts.pools.values())
    if any(pool.executor.running() for pool in pools):
        burst.busy(now_s)
        return None
    sessions = parts.store.sessions()
    own = next((view for view in sessions if view.info.boot_id == parts.info.boot_id), None)
    if own is None:
        return burst.fault("the node has no session in the store", now_s)
    work = read_due_work(parts.store, own, burst.ahead_s(now_s))
    unready = {
        pool.report.name: readiness
        for pool in pools
        if (readiness := pool.executor.readiness()).slots
        and not readiness.ready
        and any(share.queue in work.queues for share in pool.report.queues)
    }
    if own.held or any(not readiness.error for readiness in unready.values()):
        burst.busy(now_s)
        return None
    if problems := [readiness.describe(name) for name, readiness in unready.items()]:
        return burst.fault("; ".join(problems), now_s)
    end = burst.idle(work, sessions, parts.store.fence().owner, now_s)
    if end is not None and not end.error:
        _report(parts, own, end)
    return end


def _report(parts: Parts, own: SessionView, end: BurstEnd) -> None:
    left = describe_left(parts.store, own)
    if len(left) > _LINES_MAX:
        left[_LINES_MAX:] = [f"other queues with jobs: {len(left) - _LINES_MAX:,}"]
    if end.warning:
        parts.emit("node", "node.burst_warning", text=end.warning)
    parts.emit("node", "node.burst_done", left="; ".join(left) or "nothing")
