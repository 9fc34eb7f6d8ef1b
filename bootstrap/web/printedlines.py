"""What a job printed and who gave orders about it, for its page."""

from __future__ import annotations

from contextlib import suppress
from datetime import datetime
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.errors import QueueError
from callboard.core.kv import output

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.web.page_context import Look

EVENTS_MAX: Final = 200


class Said(NamedTuple):
    """A line on the page.

    Attributes:
        kind: a stream; `attempt` where another one begins; `order`.
    """

    when: str
    text: str
    kind: str


def said_of(look: Look, job_id: str) -> dict[str, Any]:
    """What the template shows."""
    events = look.reads.get(("events", job_id), lambda: _events(look, job_id))
    orders = [Said(look.times.at(at_ms, "%H:%M:%S"), f"{event.get('by', '')}: {event.get('command', '')}", "order")
              for at_ms, event in events if event["event"] == "order.given"]
    if not look.person.sees:
        return {"orders": orders, "printed": [], "not_printed": ""}
    kept = look.reads.get(("printed", job_id), lambda: output.read(look.client.store, job_id))
    lines = kept.lines or [  # of nodes that keep none in the store
        line for at_ms, event in events if (line := output.line_of(at_ms, 1, event["event"], event)) is not None]
    missing = f"{kept.earlier:,} earlier line{'s are' if kept.earlier > 1 else ' is'} not kept." if kept.earlier else ""
    return {"orders": orders, "printed": _lines(look, lines),
            "not_printed": f"What is kept can't be read: {kept.unreadable}." if kept.unreadable else missing}


def _lines(look: Look, lines: Sequence[output.Line]) -> list[Said]:
    found: list[Said] = []
    attempt = 1 if all(line.attempt == 1 for line in lines) else 0
    for line in lines:
        if line.attempt != attempt:
            attempt = line.attempt
            found.append(Said("", f"Attempt {attempt:,}", "attempt"))
        found.append(Said(look.times.at(line.at_ms, "%H:%M:%S"), line.text, line.stream))
    return found


def _events(look: Look, job_id: str) -> list[tuple[int, Mapping[str, Any]]]:
    """As the nodes know them still."""
    found: list[tuple[int, Mapping[str, Any]]] = []
    with suppress(QueueError):  # no node is there to tell
        found += [(round(datetime.fromisoformat(str(event["time"])).timestamp() * 1_000), event)
                  for event in look.client.events(job=job_id, last=EVENTS_MAX)]
    return found
