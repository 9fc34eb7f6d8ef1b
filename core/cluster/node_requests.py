"""Requests to single nodes, and their replies, as key-value entries that only the recipient reads.

A request is in the list of its node's session. Its reply has the same id with a suffix. The requests change nothing, so
one that is answered twice does no harm.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.cluster.socket_messages import AskJobs
from callboard.core.errors import CodecError, PayloadTooLarge, Unserialisable
from callboard.core.kv.kinds import REQUEST
from callboard.core.kv.values import Change, Drop, InList, Put
from callboard.core.messages import AskEvents, AskStatus, Message, Refused, decode_message, encode_message

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.core.cluster.envelope import ClusterKeys
    from callboard.core.kv.values import KvEntry
    from callboard.core.records import SessionId

REQUESTS: Final = "requests-"
"""The prefix of a session's list and topic."""
BATCH_MAX: Final = 8
_ID_MAX: Final = 64


def topic_of(session: SessionId) -> str:
    """Return the name of a session's list of requests, and of their topic."""
    return f"{REQUESTS}{session}"


def pending(session: SessionId) -> InList:
    """Return the query for a session's oldest requests."""
    return InList(REQUEST, topic_of(session), BATCH_MAX)


def reply_id(request_id: str) -> str:
    """Return the id of a request's reply."""
    return f"{request_id}-reply"


def asking(sessions: Mapping[str, SessionId], message: Message, keys: ClusterKeys) -> Change:
    """Return the change that sends a message to sessions, each under its own request id."""
    data = encode_message(message)
    puts = [_put(request_id, topic_of(session), data, keys) for request_id, session in sessions.items()]
    return Change(puts, notify=[put.list_name for put in puts])


def answering(request: KvEntry, reply: Message, keys: ClusterKeys) -> Change:
    """Return the change that replaces a request by its reply."""
    try:
        data = encode_message(reply)
    except (PayloadTooLarge, Unserialisable) as error:
        data = encode_message(Refused(type(error).__name__, error.message))
    return Change([Drop(REQUEST, request.id), _put(reply_id(request.id), "", data, keys)])


def message_in(entry: KvEntry, keys: ClusterKeys) -> Message:
    """Decode a request or a reply. Raises CodecError."""
    data = keys.verified(entry.data, f"{REQUEST} {entry.list_name} {entry.id}")
    try:
        return decode_message(data)
    except CodecError as error:
        raise CodecError("not a callboard message", cause=error) from error


def request_in(entry: KvEntry, keys: ClusterKeys) -> Message:
    """Decode a request. Raises CodecError with the reason to refuse it."""
    message = message_in(entry, keys)
    if len(entry.id) > _ID_MAX or not isinstance(message, (AskStatus, AskJobs, AskEvents)):
        raise CodecError("not allowed")
    return message


def _put(entry_id: str, list_name: str, data: bytes, keys: ClusterKeys) -> Put:
    return Put(REQUEST, entry_id, keys.signed(data, f"{REQUEST} {list_name} {entry_id}"), list_name, from_now=True)
