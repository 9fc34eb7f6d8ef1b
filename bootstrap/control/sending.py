"""An event that a person sends, by command or button."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

from callboard.control.commands import this_user
from callboard.core.storage.ids import flow_of

if TYPE_CHECKING:
    from callboard.queue import Queue

_LOG: Final = logging.getLogger("callboard.orders")


def send_event(queue: Queue, job_id: str, name: str, value: object, by: str = "") -> bool:
    """Send an event as `Queue.send` does, and log the sender."""
    sent = queue.send(job_id, name, value)
    if sent:
        _LOG.info("event sent: %r to job %s, by %s", name, flow_of(job_id), by or this_user())
    return sent
