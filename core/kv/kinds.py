"""All kinds of entries, each with its owner and its end."""

from __future__ import annotations

from enum import Enum, auto
from typing import Final, NamedTuple


class Owner(Enum):
    """The owner of an entry. An erasure must find those of a job, a workflow or a key."""

    JOB = auto()
    WORKFLOW = auto()
    KEY = auto()
    QUEUE = auto()
    NODE = auto()
    CLUSTER = auto()


class End(Enum):
    """The way in which an entry is deleted."""

    WITH_JOB = auto()  # the store, with the job that its list names
    AFTER_USE = auto()  # the leader or its writer, once its owner is gone or no longer needs it
    AGE = auto()  # the leader, `ttl_ms` after the time in its position
    REPLACED = auto()  # newer entries, so that their number is bounded
    OPERATOR = auto()  # an operator or the application, which also created it


class Kind(NamedTuple):
    """The declaration of a kind."""

    owner: Owner
    end: End
    ttl_ms: int | None = None


PROGRESS: Final = "progress"
"""A job's latest progress report, under the job's id. The position is the time when the store received it."""
STEP: Final = "step"
"""A page of a job's durable history. The first page has the job's own id."""
EVENT: Final = "event"
AWAITS: Final = "awaits"
"""See `core/durable/events.py`."""
DATA: Final = "data"
"""A part of a large result."""
WAKES: Final = "wakes"
"""See `core/durable/events.py`."""
APPROVAL: Final = "approval"
"""See `core/durable/approvals.py`."""
CAUSES: Final = "causes"
"""See `core/monitoring/stored_causes.py`."""
ALERTS: Final = "alerts"
"""See `core/monitoring/alerts.py`."""
SAGA: Final = "saga"
UNDO: Final = "undo"
"""See `core/durable/sagas.py`."""
REFUSED: Final = "refused"
"""See `core/durable/refusals.py`."""
HELD_KEY: Final = "held_key"
"""See `core/limits/held_keys.py`."""
REPLACING: Final = "replacing"
"""See `core/scheduling/replacements.py`."""
FOLLOWER: Final = "follower"
"""See `core/scheduling/followers.py`."""
STATE: Final = "state"
"""See `core/durable/state.py`."""
INBOX: Final = "inbox"
MAIL: Final = "mail"
"""See `core/durable/inbox.py`. Those of a serial key have no job as their list, and the leader deletes them."""
CELERY_BROADCAST: Final = "celery_broadcast"
CELERY_RESULT: Final = "celery_result"
CELERY_CHORD: Final = "celery_chord"
CELERY_MESSAGE: Final = "celery_message"
CELERY_NODE: Final = "celery_node"
"""See `core/celery_broker/`."""
DECLARED: Final = "declared"
"""See `core/limits/stored_declared.py`."""
STATUS: Final = "status"
"""See `core/cluster/node_status.py`."""
REQUEST: Final = "request"
"""See `core/cluster/node_requests.py`."""
PLAN: Final = "plan"
"""A workflow's plan: see `core/workflows/stored_plans.py`. Its position is the time of the next check, or `URGENT`."""
DEBOUNCED: Final = "debounced"
"""A job that the leader pushes when its time has come: see `core/scheduling/debounce.py`."""
SCHEDULE_GUARD: Final = "cron"
"""The id of the `guard` entry that tells the leader to read the cron entries again.

It is bumped when an entry is written, paused or removed, when a debounced job is new or due sooner, and by a replacing
push. Stores return its version in the field `entries`. Its data belongs to `core/scheduling/cron_index.py`.
"""
OF_USERS: Final = (
    STEP,
    EVENT,
    DATA,
    CAUSES,
    ALERTS,
    UNDO,
    STATE,
    MAIL,
    CELERY_RESULT,
    CELERY_CHORD,
    CELERY_MESSAGE,
    CELERY_BROADCAST,
)
"""Kinds whose data `JobStore.apply_changes` encrypts if there is a payload key."""
CHANGE_TTL_MS: Final = 7 * 86_400_000
_HOUR_MS: Final = 3_600_000
CELERY_REVOKED_TTL_MS: Final = 3 * _HOUR_MS  # as on Celery's workers
CELERY_BROADCAST_TTL_MS: Final = 60_000

KINDS: Final = {
    PROGRESS: Kind(Owner.JOB, End.WITH_JOB),
    STEP: Kind(Owner.JOB, End.WITH_JOB),
    EVENT: Kind(Owner.JOB, End.WITH_JOB),
    AWAITS: Kind(Owner.JOB, End.WITH_JOB),
    DATA: Kind(Owner.JOB, End.WITH_JOB),
    INBOX: Kind(Owner.JOB, End.WITH_JOB),  # before MAIL: a post in flight holds its shard
    MAIL: Kind(Owner.JOB, End.WITH_JOB),
    WAKES: Kind(Owner.JOB, End.AFTER_USE),
    APPROVAL: Kind(Owner.JOB, End.AFTER_USE),
    SAGA: Kind(Owner.JOB, End.AFTER_USE),
    UNDO: Kind(Owner.JOB, End.AFTER_USE),
    REFUSED: Kind(Owner.JOB, End.AFTER_USE),
    HELD_KEY: Kind(Owner.JOB, End.AFTER_USE),
    REPLACING: Kind(Owner.JOB, End.AFTER_USE),
    FOLLOWER: Kind(Owner.JOB, End.AFTER_USE),
    "holds": Kind(Owner.JOB, End.AFTER_USE),
    "turn": Kind(Owner.JOB, End.AFTER_USE),
    "large": Kind(Owner.JOB, End.AFTER_USE),
    "tag": Kind(Owner.JOB, End.AFTER_USE),
    "tagged": Kind(Owner.JOB, End.AFTER_USE),
    "expires": Kind(Owner.JOB, End.AFTER_USE),
    "debounce": Kind(Owner.JOB, End.AFTER_USE),
    DEBOUNCED: Kind(Owner.JOB, End.AFTER_USE),
    "debounce_request": Kind(Owner.JOB, End.AGE, 0),
    PLAN: Kind(Owner.WORKFLOW, End.AFTER_USE),
    "result": Kind(Owner.WORKFLOW, End.AFTER_USE),
    STATE: Kind(Owner.KEY, End.OPERATOR),
    "state_age": Kind(Owner.KEY, End.AFTER_USE),
    "retention": Kind(Owner.CLUSTER, End.OPERATOR),
    "limit": Kind(Owner.KEY, End.OPERATOR),
    DECLARED: Kind(Owner.KEY, End.OPERATOR),
    "stop": Kind(Owner.KEY, End.OPERATOR),
    "spent": Kind(Owner.KEY, End.AFTER_USE),
    "hours": Kind(Owner.QUEUE, End.OPERATOR),
    "desired": Kind(Owner.NODE, End.OPERATOR),
    "draining": Kind(Owner.NODE, End.OPERATOR),
    "recall": Kind(Owner.NODE, End.AGE, _HOUR_MS),
    STATUS: Kind(Owner.NODE, End.AGE, _HOUR_MS),
    REQUEST: Kind(Owner.NODE, End.AGE, 60_000),
    "version": Kind(Owner.NODE, End.REPLACED),
    "member": Kind(Owner.NODE, End.REPLACED),
    "lock": Kind(Owner.NODE, End.REPLACED),
    "term": Kind(Owner.CLUSTER, End.REPLACED),
    "message": Kind(Owner.CLUSTER, End.REPLACED),
    "cluster": Kind(Owner.CLUSTER, End.REPLACED),
    "guard": Kind(Owner.CLUSTER, End.REPLACED),
    "minute": Kind(Owner.CLUSTER, End.REPLACED),
    "period": Kind(Owner.CLUSTER, End.REPLACED),
    CAUSES: Kind(Owner.CLUSTER, End.REPLACED),
    ALERTS: Kind(Owner.CLUSTER, End.REPLACED),
    "runs": Kind(Owner.NODE, End.AGE, _HOUR_MS),
    "outliers": Kind(Owner.CLUSTER, End.REPLACED),
    "census": Kind(Owner.CLUSTER, End.AGE, _HOUR_MS),
    "change": Kind(Owner.CLUSTER, End.AGE, CHANGE_TTL_MS),
    "cron": Kind(Owner.CLUSTER, End.OPERATOR),
    "cron_next": Kind(Owner.CLUSTER, End.OPERATOR),
    "cron_list": Kind(Owner.CLUSTER, End.OPERATOR),
    "cron_request": Kind(Owner.CLUSTER, End.AFTER_USE),
    "job_options": Kind(Owner.CLUSTER, End.REPLACED),
    "revoked": Kind(Owner.CLUSTER, End.OPERATOR),
    CELERY_RESULT: Kind(Owner.JOB, End.AGE, _HOUR_MS),  # the pruner deletes most sooner, a few at a time
    CELERY_CHORD: Kind(Owner.JOB, End.AGE, 0),
    CELERY_MESSAGE: Kind(Owner.JOB, End.AGE, 0),
    "celery_revoked": Kind(Owner.JOB, End.AGE, CELERY_REVOKED_TTL_MS),
    CELERY_NODE: Kind(Owner.NODE, End.REPLACED),
    "celery_catalog": Kind(Owner.CLUSTER, End.REPLACED),
    CELERY_BROADCAST: Kind(Owner.CLUSTER, End.AGE, CELERY_BROADCAST_TTL_MS),
    "celery_beat": Kind(Owner.CLUSTER, End.REPLACED),
    "file_owners": Kind(Owner.CLUSTER, End.REPLACED),
    "migration": Kind(Owner.CLUSTER, End.AFTER_USE),
}
"""`docs/internals/storage.md` names the files that define them."""
OF_A_JOB: Final = tuple(name for name, kind in KINDS.items() if kind.end is End.WITH_JOB)
"""Kinds whose list is a job's id. They are deleted when it is pruned, purged or forgotten. Writers must name it."""
