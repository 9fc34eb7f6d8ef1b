"""Value types that all layers share: jobs, tokens, sessions and assignments.

Durations are seconds (float) and end in `_s`; instants are milliseconds of the store's clock since 1970 (int) and end
in `_ms`. Values that are made once per job on the hot path are NamedTuples (half the cost of a frozen dataclass).

Modules of NamedTuples omit `from __future__ import annotations`: defining a NamedTuple takes twice as long with string
annotations, and every process defines them all.
"""

# pyright: reportUnusedImport=false
# This module only re-exports names, and lists each once.

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from callboard.core.records.batches import (
    AssignedRange,
    Completed,
    NewBatch,
    NewJobs,
    TakenJobs,
    TokenRange,
    jobs_in,
    outcomes_in,
)
from callboard.core.records.jobs import (
    RESULT_TTL_S,
    Backoff,
    ErrorRecord,
    FinishReceipt,
    Held,
    JobState,
    NewJob,
    Outcome,
    OutcomeKind,
    Progress,
    PushReceipt,
    Step,
    TakenJob,
    Token,
    UniqueUntil,
)

if TYPE_CHECKING:
    from callboard.core.records.admission import (
        ADMITTED,
        GONE,
        AdmissionReceipt,
        AdmissionStep,
        AdmissionView,
        KeyLimit,
        KeyRow,
        KeyStop,
        LimitedRow,
        Ticket,
    )
    from callboard.core.records.nodes import (
        Arrival,
        Assignment,
        AssignReceipt,
        BeatReply,
        CancelRequest,
        Desired,
        DirectDispatch,
        Epoch,
        IsolatedAssignment,
        IsolatedJob,
        LeaderPoll,
        LeaderWait,
        LockToken,
        NamedAssignment,
        NodeInfo,
        Plan,
        PoolReport,
        PoolView,
        Promoted,
        QueueShare,
        Released,
        RerouteAssignment,
        SessionId,
        SessionView,
        Survey,
        Term,
        TermClaim,
        UnroutableGroup,
        UnroutableJobs,
    )
    from callboard.core.records.operators import (
        CancelResult,
        Characteristics,
        DueTime,
        FenceView,
        JobRecord,
        JobsInOrder,
        ManualRun,
        MinuteEntry,
        PageMark,
        ProgressView,
        QueueCounts,
        QueueLimits,
        Retried,
        RunRecord,
        ScheduleRow,
        SkippedTick,
        SpanCount,
        Tick,
        Tombstone,
        WaitingCount,
    )
    from callboard.core.records.wait_lists import (
        ListHead,
        Waiter,
        WaitLists,
    )
    from callboard.core.records.workflows import (
        FlowChanges,
        FlowEnd,
        FlowMove,
        FlowRow,
        JobChange,
    )


_LATER = ("nodes", "operators", "workflows", "admission", "wait_lists")


def __getattr__(name: str) -> Any:
    """Import the remaining records on first use. Worker processes don't need them."""
    if name.startswith("_") or name in _LATER:  # the submodules are looked up here while they are imported
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from callboard.core.records import admission, nodes, operators, wait_lists, workflows  # noqa: PLC0415 - on demand

    for part in (nodes, operators, workflows, admission, wait_lists):
        if hasattr(part, name):
            globals()[name] = value = getattr(part, name)
            return value
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
