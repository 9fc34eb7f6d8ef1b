"""The messages that actors, nodes and clients exchange: frozen structs with an integer tag, all of them encodable.

Within a node the object itself is passed. Over a socket or broadcast it is msgpack `[tag, {field: value}]`. In a
mailbox, `Control` messages overtake the others, and `Coalesced` ones are queued only once.
"""

# pyright: reportUnusedImport=false
# This module only re-exports names, and lists each once.

from __future__ import annotations

from callboard.core.messages.base import Message, decode_message, encode_message, message, message_from
from callboard.core.messages.broadcast import AskEvents, BroadcastDue, EventPage, Nudge, SendNudge
from callboard.core.messages.clients import (
    CLIENT_MESSAGES,
    AskStatus,
    Done,
    EventLine,
    EventsEnd,
    FollowEvents,
    KeptSent,
    NodeStatus,
    Pushed,
    PushJobs,
    Refused,
)
from callboard.core.messages.commands import (
    ADMIN_COMMANDS,
    LONG_COMMANDS,
    AdoptCluster,
    CancelJob,
    DrainNode,
    ForgetFailed,
    OrderGiven,
    PauseSchedule,
    PruneFinished,
    PurgeQueue,
    PurgeTenant,
    RemoveSchedule,
    RescheduleJob,
    RetryAllFailed,
    RetryFailed,
    RetryJobs,
    RunSchedule,
    Scale,
    SetHours,
    SetKeyLimit,
    SetLimits,
    SetPaused,
    SetRetention,
    StopKey,
)
from callboard.core.messages.election import (
    Campaign,
    CampaignAnswer,
    ClusterChanged,
    ElectionTick,
    Lead,
    Progress,
    Renew,
    RenewAnswer,
    Resign,
    ResignAnswer,
    StepDown,
    TermLost,
    Trust,
)
from callboard.core.messages.sessions import (
    Abandoned,
    AskMembers,
    BeatAnswered,
    BeatDue,
    CancelJobs,
    CloseSession,
    DesiredChanged,
    JoinCluster,
    LeaseExtended,
    LeaveCluster,
    MembersSeen,
    OpenAnswered,
    PoolChanged,
    SessionOpened,
    SessionOver,
)
from callboard.core.messages.supervision import (
    ActorFailed,
    Begin,
    Crash,
    Drained,
    Hello,
    Hold,
    Resigned,
    StopDue,
    StopNode,
)
from callboard.core.messages.work import (
    Adjust,
    CheckSessionsDue,
    CompletionsDue,
    DueSoon,
    EndsReady,
    ExecutorStopped,
    Finished,
    FlowsDue,
    FlushDue,
    Freed,
    GatheredDue,
    HealDue,
    HoursDue,
    MarkDue,
    Marked,
    MinuteDue,
    Notified,
    OutliersDue,
    PollDue,
    PrefetchDue,
    ProgressDue,
    PruneDue,
    ReadinessChanged,
    RecallsDue,
    RecallsRead,
    ReportDue,
    Round,
    StartsAnswered,
    StartsDue,
    TakeAnswered,
    Taken,
)
