"""Why a job waits, as its store and the nodes tell it: for commands and pages."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING

from callboard.core.errors import QueueError
from callboard.core.leading.shelves import shelved
from callboard.core.limits.gates import BATCH
from callboard.core.limits.gatewhy import InLine
from callboard.core.notes.hours import openings
from callboard.core.records import JobState, Shelves
from callboard.core.storing.ids import flow_of
from callboard.core.storing.lines import FOR_GATE
from callboard.core.watching.why import Surroundings, why
from callboard.core.workflows.flows import plan_of
from callboard.reads.backlogs import backlogs_s

if TYPE_CHECKING:
    from callboard.client import Client
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord
    from callboard.core.watching.minutes import History
    from callboard.core.watching.why import Reason


def reason_of(client: Client, row: JobRecord, history: History | None = None) -> Reason:
    """What the job waits for, or that it does not wait; `history`: see `backlogs_s`. Raises StoreUnavailable."""
    store = client.store
    (counts,) = store.counts([row.queue])
    shelves = store.shelves() if row.state is JobState.DELAYED and shelved(row.line) else Shelves()
    now_ms = store.store_now_ms()
    ends_s = backlogs_s(store, [counts], now_ms, history).get(row.queue) if row.state is JobState.READY else None
    flow = store.flow(flow_of(row.id)) if row.state is JobState.WAITING else None
    around = Surroundings(now_ms, store.fence(), counts, client.living(), shelves,
                          ends_ms=None if ends_s is None else ends_s * 1000,
                          plan=None if flow is None else plan_of(flow), line=_line_of(store, row),
                          hours=openings(store, [row.queue]).get(row.queue))
    reason = why(row, around)
    if reason.code == "no_leader" and around.sessions:
        with suppress(QueueError):  # the backend is away: the nodes tell of that
            if trouble := client.trouble():
                return reason._replace(sentence=trouble)
        return why(row, replace(around, stepped_down=_last_step_down(client)))
    return reason


def _line_of(store: JobStore, row: JobRecord) -> InLine | None:
    """Where it waits to be let in. A workflow's job first waits for its step: it is in the line of steps then."""
    if not row.line.startswith(FOR_GATE):
        return None
    first = [one.id for one in store.in_line(row.line, BATCH)]
    return InLine(row.line, row.place, store.key_limits(), first.index(row.id) if row.id in first else len(first))


def _last_step_down(client: Client) -> str:
    """Only the nodes know why a term was refused, as by a store that obeys another cluster."""
    try:
        events = client.events(event="elector.stepped_down", last=1)
        return "".join(f"{event['node']} was elected, and stepped down at {event['time']}: {event['reason']}"
                       for event in events if "reason" in event)
    except QueueError:  # none can be asked
        return ""
