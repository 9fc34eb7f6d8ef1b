"""An entity's page: its state, the job that has the turn, those that wait, and the last that ran."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from callboard.core.monitoring.previews import CUT, preview
from callboard.core.text.printable import json_text
from callboard.reads.entities import SCAN_MAX, read_entity
from callboard.web.approvals import forms_under
from callboard.web.job_detail import describe_state
from callboard.web.redaction import HIDDEN

if TYPE_CHECKING:
    from callboard.web.page_context import PageContext

_STATE_MAX: Final = 50_000


def page(context: PageContext) -> dict[str, Any]:
    """Return the template's variables. Raises InvalidArgument."""
    key, age = context.query.get("key", ""), context.now.age
    if not key:
        return {"title": "Entity", "key": ""}
    entity = context.read(read_entity, key)
    turn, number = next(iter(entity.turn), None), len(entity.waiting)
    wait = "1 job waits" if number == 1 else f"{number:,}{'+' if entity.more_waiting else ''} jobs wait"
    sentence = (
        f"{turn.name} has the turn{f', and {wait}' if number else ''}."
        if turn
        else (f"{wait} for the turn." if number else "No job has the turn, and none waits.")
    )
    person = context.person
    state = json_text(preview(entity.state, _STATE_MAX, person.masks), indent=2) if person.sees else HIDDEN
    return {
        "title": key,
        "key": key,
        "sentence": sentence,
        "state": state if entity.state else "",
        "is_cut": CUT in state,
        "unreadable": entity.unreadable,
        "scanned": SCAN_MAX,
        "more_waiting": entity.more_waiting,
        "why": describe_state(context, context.shown(turn)) if turn else "",
        "forms": forms_under(context, turn.id, "job") if turn else [],
        **{
            name: [context.line(job, f"pushed {age(job.pushed_ms)} ago") for job in jobs]
            for name, jobs in (("turn", entity.turn), ("waiting", entity.waiting))
        },
        "recent": [context.line(job, f"{job.state.name.lower()} {age(job.finished_ms)} ago") for job in entity.recent],
    }
