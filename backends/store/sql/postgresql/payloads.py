r"""The payloads of notifications. Most are built in SQL, and nodes of the last release read them, so they can't change.

Each is `HEADER:BODY`. By the sender's id in the header, a process skips what it has already delivered to itself.

| what it says | payload | written by |
|---|---|---|
| something has changed | `SENDER:TOPIC` | `encode_topic` |
| a queue has new jobs | `SENDER QUEUE FIRST_RANK LAST_RANK:leader` | `notifications.announce`, `encode_arrival` |
| jobs with keys or tenants have completed | `SENDER completions:flows` | `encode_topic` |
| a pool gets this job | `:given-SESSION-POOL\nJOB` | the SQL part `delivery` |
| a node gets a round's jobs | `:delivered-SESSION QUEUE\nJOBS` | `dispatch.deliver`; see deliveries.py |
"""

from __future__ import annotations

import json
import re
from base64 import b64decode
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.backends.store.sql.columns import TakenRow, taken
from callboard.core.records import Arrival
from callboard.core.storage.batches import unpack_options
from callboard.core.storage.change_feed import COMPLETIONS_TOPIC

if TYPE_CHECKING:
    from callboard.core.records import TakenJob

_ARRIVAL: Final = re.compile(r"(\S+) (-?[0-9]{1,18}) (-?[0-9]{1,18})")


class Payload(NamedTuple):
    """The parts of a payload. `sender` may be empty, and so may `detail`, which is the rest of the header."""

    sender: str
    detail: str
    body: str


def split_payload(text: str) -> Payload:
    """Split a payload of any format."""
    header, _, body = text.partition(":")
    sender, _, detail = header.partition(" ")
    return Payload(sender, detail, body)


def encode_topic(sender: str, topic: str) -> str:
    """Return the payload that only wakes a topic's listeners. Completions are a detail of the topic "flows"."""
    return f"{sender} {topic}:flows" if topic == COMPLETIONS_TOPIC else f"{sender}:{topic}"


def encode_arrival(arrival: Arrival) -> str:
    """Return the payload that announces new jobs, without a sender. The arrival is the detail of its header."""
    return f" {arrival.queue.replace(':', '|')} {arrival.first_rank} {arrival.last_rank}:leader"


def decode_arrival(text: str) -> Arrival | None:
    """Return the arrival in a payload's header, if it has one."""
    if (found := _ARRIVAL.fullmatch(text)) is None:
        return None
    queue, first_rank, last_rank = found.groups()
    return Arrival(queue.replace("|", ":"), int(first_rank), int(last_rank))


def split_dispatch(body: str) -> tuple[str, str]:
    """Return the topic of a job's pool, and the text for `decode_dispatch`."""
    topic, _, job = body.rpartition("\n")
    return topic, job


def decode_dispatch(text: str) -> TakenJob | None:
    """Decode a job that was sent to a pool. Later versions may add fields.

    Return None if its options are damaged. The node's next reconciliation then fails it with that reason.
    """
    batch, epoch, assignment, encoded = text.split(" ", 3)
    job_id, name, queue, body, options, pushed_ms, due_ms, expires_ms, priority, *_ = json.loads(encoded)
    if unpack_options(b64decode(options)) is None:
        return None
    row = TakenRow(
        batch=int(batch),
        batch_id=job_id,
        name=name,
        queue=queue,
        body=b64decode(body),
        options=b64decode(options),
        pushed_ms=pushed_ms,
        due_ms=due_ms,
        expires_ms=expires_ms,
        priority=priority,
        epoch=int(epoch),
        assignment=int(assignment),
    )
    return taken(row)
