"""A client's requests to single nodes through the store; see `core/cluster/node_requests.py`."""

from __future__ import annotations

import secrets
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from callboard.control.socket_client import error_of
from callboard.core.cluster.node_requests import asking, message_in, reply_id
from callboard.core.errors import CodecError, QueueError, Unavailable
from callboard.core.kv.kinds import REQUEST
from callboard.core.kv.values import ByIds, Change, Drop
from callboard.core.messages import Message, Refused

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.cluster.envelope import ClusterKeys
    from callboard.core.ports import JobStore
    from callboard.core.records import SessionView

_POLL_MIN_S: Final = 0.02
_POLL_MAX_S: Final = 0.3


def ask_each(
    store: JobStore, keys: ClusterKeys, views: Sequence[SessionView], message: Message, timeout_s: float
) -> dict[str, Message]:
    """Return the replies that came in time, by boot id. Raises the store's errors."""
    asked = {secrets.token_hex(12): view for view in views}
    store.apply_changes([asking({request_id: view.session for request_id, view in asked.items()}, message, keys)])
    awaited = {reply_id(request_id): view.info.boot_id for request_id, view in asked.items()}
    drops = [Drop(REQUEST, entry_id) for entry_id in (*asked, *awaited)]
    replies: dict[str, Message] = {}
    end_s, pause_s = time.monotonic() + timeout_s, _POLL_MIN_S
    while awaited and (left_s := end_s - time.monotonic()) > 0:
        time.sleep(min(pause_s, left_s))  # a notification to a client would reach every node on PostgreSQL
        pause_s = min(2 * pause_s, _POLL_MAX_S)
        for entry in store.read_entries([ByIds(REQUEST, list(awaited))]).entries[0]:
            boot_id = awaited.pop(entry.id)
            try:
                replies[boot_id] = message_in(entry, keys)
            except CodecError as error:
                replies[boot_id] = Refused("CodecError", f"the node's reply is {error.message}")
    with suppress(QueueError):  # the leader prunes them
        store.apply_changes([Change(drops)])
    return replies


def ask(store: JobStore, keys: ClusterKeys, view: SessionView, message: Message, timeout_s: float) -> Message:
    """Return one node's reply. Raises Unavailable if none came in time, and the error with which the node refused."""
    reply = ask_each(store, keys, [view], message, timeout_s).get(view.info.boot_id)
    if reply is None:
        raise Unavailable(f"node {view.info.node} on {view.info.host} did not answer within {timeout_s:.0f} s")
    if isinstance(reply, Refused):
        raise error_of(reply)
    return reply
