"""Why a job waits, as its store and the nodes tell it: for commands and pages."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING

from callboard.core.errors import QueueError
from callboard.core.leading.shelves import shelved
from callboard.core.limits.gates import BATCH
from callboard.core.limits.gatewhy import InLine
from callboard.core.limits.lines import about_of, key_of_line
from callboard.core.limits.permits import SUCCESSOR
from callboard.core.limits.successors import key_to_hand_over
from callboard.core.notes.events import CHILD, For, awaited_at
from callboard.core.notes.hours import openings
from callboard.core.records import JobState, Shelves
from callboard.core.storing.ids import FLOW_NAME, flow_of
from callboard.core.storing.lines import FOR_GATE
from callboard.core.watching.why import Surroundings, why
from callboard.core.workflows.flows import plan_of
from callboard.reads.backlogs import backlogs_s
from callboard.reads.keywaits import read_keys
from callboard.reads.sleepers import LOOKED_AT_MAX, sleeper_of, sleepers_in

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
    plan = None if flow is None else plan_of(flow)
    steps_asleep = sleepers_in(store, row.id, plan.steps) if plan is not None and row.name == FLOW_NAME else ()
    around = Surroundings(now_ms, store.fence(), counts, client.living(), shelves,
                          ends_ms=None if ends_s is None else ends_s * 1000,
                          plan=plan, line=_line_of(store, row),
                          hours=openings(store, [row.queue]).get(row.queue), asleep=sleeper_of(store, row),
                          steps_asleep=tuple(steps_asleep), parent=_parent_of(store, row),
                          follows=_key_ahead_of(store, row))
    reason = why(row, around)
    if reason.code == "no_leader" and around.sessions:
        with suppress(QueueError):  # the backend is away: the nodes tell of that
            if trouble := client.trouble():
                return reason._replace(sentence=trouble)
        return why(row, replace(around, stepped_down=_last_step_down(client)))
    return reason


def _parent_of(store: JobStore, row: JobRecord) -> str:
    """The job that runs this workflow, while it waits for it."""
    if not row.id.startswith(CHILD) or row.name != FLOW_NAME or row.state is not JobState.WAITING:
        return ""
    waiting = awaited_at(store, row.id, LOOKED_AT_MAX)  # its own jobs wait there, too, for its events
    return next((job_id for job_id, awaited in waiting.items() if awaited.what is For.JOB), "")


def _key_ahead_of(store: JobStore, row: JobRecord) -> str:
    """Return the key that a prefetched job waits for; empty for any other job."""
    if row.state not in {JobState.READY, JobState.ASSIGNED, JobState.RUNNING}:
        return ""
    return next((key_to_hand_over(one.about) or "" for one in store.holders([row.id]) if one.place == SUCCESSOR), "")


def _line_of(store: JobStore, row: JobRecord) -> InLine | None:
    """Where it waits to be let in. A workflow's job first waits for its step: it is in the line of steps then."""
    if not row.line.startswith(FOR_GATE):
        return None
    first = store.in_line(row.line, BATCH)
    ahead = next((at for at, one in enumerate(first) if one.id == row.id), len(first))
    own = about_of(first[ahead].about).keys if ahead < len(first) else ()
    keys = read_keys(store, filter(None, (key_of_line(row.line), *own)))
    return InLine(row.line, row.place, list(keys.rows.values()), ahead, own)


def _last_step_down(client: Client) -> str:
    """Only the nodes know why a term was refused, as by a store that obeys another cluster."""
    try:
        events = client.events(event="elector.stepped_down", last=1)
        return "".join(f"{event['node']} was elected, and stepped down at {event['time']}: {event['reason']}"
                       for event in events if "reason" in event)
    except QueueError:  # none can be asked
        return ""
