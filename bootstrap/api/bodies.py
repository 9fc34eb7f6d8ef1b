"""The JSON bodies of the API. The OpenAPI document is generated from these types."""

from datetime import datetime
from os import PathLike, fsencode
from typing import Annotated, Any, Final, Literal

import msgspec
from msgspec import UNSET, Meta, Struct, UnsetType

from callboard.core.checks import DELAY_MAX_S, NAME_MAX
from callboard.core.definitions.options import TAG_MAX, TAGS_MAX
from callboard.core.durable.events import REASON_MAX
from callboard.reads.jobs import STATES

State = Annotated[str, Meta(extra_json_schema={"enum": list(STATES)})]
_Id = Annotated[str, Meta(max_length=NAME_MAX, pattern="^[A-Za-z0-9_][A-Za-z0-9_.:@/+-]*$")]
_Delay = Annotated[float, Meta(ge=0, le=DELAY_MAX_S, description="Seconds before it may start.")]
_Tag = Annotated[str, Meta(min_length=1, max_length=TAG_MAX)]


class Push(Struct, forbid_unknown_fields=True):
    """A job to enqueue. `null` is the same as an omitted member."""

    job: Annotated[str, Meta(max_length=NAME_MAX)]
    args: dict[str, msgspec.Raw] | UnsetType | None = UNSET
    id: _Id | UnsetType | None = UNSET
    delay: _Delay | UnsetType | None = UNSET
    tags: Annotated[list[_Tag], Meta(max_length=TAGS_MAX)] | UnsetType | None = UNSET


class Pushed(Struct):
    """The job's id. `created` is false if a job with that id, idempotency key or unique key existed."""

    id: str
    created: bool


class NewTime(Struct, forbid_unknown_fields=True):
    """A waiting job's new time. A delay of 0 is now."""

    delay: _Delay


class Due(Struct):
    """The time at which the job is due now."""

    due: datetime


class Progress(Struct):
    """The progress that the job last reported."""

    fraction: float | None
    message: str


class Wait(Struct, frozen=True, rename={"what": "for"}):
    """A timer, event, child job or message that a job waits for."""

    what: Literal["time", "event", "job", "message"]
    name: str
    until: datetime | None


class Failure(Struct):
    """The class name of the last failed attempt's error."""

    kind: str


class Times(Struct):
    """The job's timestamps. `started` and `finished` are those of its last execution."""

    pushed: datetime
    due: datetime | None
    started: datetime | None
    finished: datetime | None


class JobStatus(Struct):
    """A job, without its arguments and error messages. `messages` counts those in its inbox, or left over."""

    id: str
    job: str
    state: State
    attempt: int
    progress: Progress | None
    waits_for: list[Wait]
    error: Failure | None
    times: Times
    messages: int = 0


class JobResult(Struct):
    """The return value of a job or step, or a published value."""

    value: Any


class CurrentState(Struct):
    """The job's state now."""

    state: State


class Sent(Struct):
    """`accepted` is false if the event had an earlier answer, its deadline has passed, or this was a ping."""

    accepted: bool


class Posted(Struct):
    """The job that reads the inbox now."""

    id: str


class OpenApproval(Struct):
    """A question that waits for an answer. `id` is its job's, and `name` its event's. Secrets are masked."""

    id: str
    job: str
    tenant: str | None
    name: str
    question: str
    details: dict[str, Any]
    asked: datetime
    until: datetime | None


class ApprovalPage(Struct):
    """Open approvals, oldest first. Unless `next` is null, pass it as `from` for more, even if this page is empty."""

    approvals: list[OpenApproval]
    next: int | None


class Decision(Struct, forbid_unknown_fields=True):
    """The answer to an approval. `by` is your user, who is recorded after the name of the token or link."""

    approved: bool
    reason: Annotated[str, Meta(max_length=REASON_MAX)] = ""
    by: Annotated[str, Meta(max_length=NAME_MAX)] = ""


class Why(Struct):
    """The reason for the job's state: a code for programs, and a sentence for people."""

    state: State
    code: str
    sentence: str


class FieldError(Struct):
    """An invalid field, such as `args.items[0].count`."""

    field: str
    detail: str


class Problem(Struct):
    """An error (RFC 9457). `error` is its name for programs, and `detail` has the cause and the remedy."""

    type: str
    title: str
    status: int
    error: str
    detail: str
    errors: list[FieldError] | UnsetType = UNSET
    id: str | UnsetType = UNSET
    state: State | UnsetType = UNSET
    kind: str | UnsetType = UNSET


def _plain(value: Any) -> Any:
    if isinstance(value, PathLike):
        return fsencode(value).decode(errors="replace")
    if hasattr(value, "model_dump"):
        return value.model_dump(mode="json", by_alias=True)
    if hasattr(value, "parse_obj"):  # pydantic 1
        return msgspec.Raw(value.json(by_alias=True))
    raise TypeError(f"a {type(value).__name__} has no JSON form")


to_json: Final = msgspec.json.Encoder(enc_hook=_plain).encode
