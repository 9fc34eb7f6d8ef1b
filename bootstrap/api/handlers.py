"""The handlers of the routes, except the stream's. The grant's scope is checked before they run."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Annotated, Any, Final, cast
from urllib.parse import parse_qs

import msgspec
from starlette.responses import Response

from callboard.api import approvals, jobs
from callboard.api.bodies import (
    CurrentState,
    Decision,
    Due,
    FieldError,
    JobResult,
    NewTime,
    Posted,
    Push,
    Sent,
    Why,
    to_json,
)
from callboard.api.json_input import parse_json
from callboard.api.limits import WAIT_MAX_S, read_body
from callboard.api.link_pages import approval_forms, form, page
from callboard.api.problems import LOG, Refusal, field_errors, invalid, refusal_of
from callboard.api.pushes import push_job
from callboard.api.webhooks import event_value, ping_response
from callboard.core.checks import NAME_MAX, single_values
from callboard.core.durable.children import children_of
from callboard.core.durable.events import REASON_MAX, Reach, checked_reply, read_question
from callboard.core.errors import Conflict, JobFailed, NotFound, QueueError, QueueFull, ResultLost, ResultTimeout
from callboard.core.grants import ApiToken, Link
from callboard.core.kv.values import NUMBER_MAX
from callboard.core.lifecycle import LIVE
from callboard.core.messages import CancelJob, RescheduleJob
from callboard.core.monitoring.changes import API_POST, API_PUSH, API_SEND
from callboard.core.monitoring.state_names import state_name
from callboard.core.records import CancelResult, JobState
from callboard.core.scheduling import debounce
from callboard.core.storage.ids import FLOW_NAME, flow_of
from callboard.core.storage.shared_calls import SHARED_MAX_BYTES
from callboard.core.storage.store_clock import instant
from callboard.monitoring.why import reason_of
from callboard.pushes import events
from callboard.reads.approvals import key_of, read_page
from callboard.reads.sleepers import sleeper_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine

    from callboard.api.service import ApiCall
    from callboard.core.records import JobRecord

_TOO_LATE: Final = "This was already answered, or its time is over."
_NOT_WAITING: Final = "Nothing waits for this now: its time may be over. It counts only if it is asked for later."
_NONE_OPEN: Final = "Nothing to answer", "No approval is open now."
_FORM_MAX_BYTES: Final = 16 << 10


class _PageQuery(msgspec.Struct, rename={"first": "from"}):
    first: Annotated[int, msgspec.Meta(ge=0, le=NUMBER_MAX)] = 0


class _ResultQuery(msgspec.Struct):
    wait: Annotated[float, msgspec.Meta(ge=0, le=WAIT_MAX_S)] = 0
    step: Annotated[str, msgspec.Meta(min_length=1, max_length=NAME_MAX)] | None = None


def json_response(body: object, status: int = 200) -> Response:
    """Return a JSON response."""
    return Response(to_json(body), status, media_type="application/json")


def _in_thread(handler: Callable[[ApiCall], Response]) -> Callable[[ApiCall], Awaitable[Response]]:
    """Run a blocking handler in one of the store's threads."""
    return lambda call: call.service.run(partial(handler, call))


def _in_thread_with_body(handler: Callable[[ApiCall, bytes], Response]) -> Callable[[ApiCall], Awaitable[Response]]:
    """Run a blocking handler in one of the store's threads, once the request's body has arrived."""

    async def handle(call: ApiCall) -> Response:
        return await call.service.run(partial(handler, call, await read_body(call.request)))

    return handle


def _job(call: ApiCall) -> JobRecord:
    return jobs.covered_job(call.service.client.store, call.grant, call.job_id)


async def current_state(call: ApiCall) -> CurrentState:
    """Return the job's state. Raises Refusal unless the grant covers the job."""
    return CurrentState(state_name(await call.service.run(partial(_job, call))))


async def push(call: ApiCall) -> Response:
    """Enqueue a job."""
    data = await read_body(call.request)
    return await call.service.run(partial(_push, call, data), shares_write=len(data) <= SHARED_MAX_BYTES)


def _push(call: ApiCall, data: bytes) -> Response:
    try:
        return _decode_and_push(call, data)
    except (Refusal, QueueError) as error:  # in a future, its frames would keep the arguments until a collection
        return refusal_of(error).response()


def _decode_and_push(call: ApiCall, data: bytes) -> Response:
    parse_json(data)
    try:
        body = msgspec.json.decode(data, type=Push)
    except msgspec.ValidationError as error:
        raise invalid(*field_errors("", error)) from error
    token, queue = cast("ApiToken", call.grant), call.service.client.queue
    job = call.service.offers.get(body.job, token).bind(body.args or {})
    pushed = push_job(call.service, token, job, body, call.request.headers.get("idempotency-key"))
    LOG.info("%s pushed job %s (%s)%s", token.by, pushed.id, body.job, "" if pushed.created else " again")
    if pushed.created:
        call.service.changes.count(queue.store, API_PUSH, job.definition.options.queue or queue.name, token.by)
    return json_response(pushed, 201 if pushed.created else 200)


async def status(call: ApiCall) -> Response:
    """Return the job's state, progress and waits."""
    return json_response(await call.service.run(lambda: jobs.status_of(call.service.client.store, _job(call))))


def _validated[T](value: object, kind: type[T], *, strict: bool = True) -> T:
    try:
        return msgspec.convert(value, kind, strict=strict)
    except msgspec.ValidationError as error:
        raise invalid(*field_errors("", error)) from error


def _query[T](call: ApiCall, kind: type[T]) -> T:
    return _validated(single_values(call.request.query_params.multi_items()), kind, strict=False)


async def result(call: ApiCall) -> Response:
    """Return the result of the job or of one step, waiting for it if asked to."""
    query = _query(call, _ResultQuery)
    if query.step is not None and isinstance(call.grant, Link):  # steps hold what a job's end user must not see
        raise Refusal(403, "Forbidden", "the result of a step needs a token: for a link, let the job emit the value")
    return await _awaited(
        call, "step", query.wait, lambda: call.service.client.queue.aresult(call.job_id, query.wait, step=query.step)
    )


async def published_value(call: ApiCall) -> Response:
    """Return a value that the job has published, waiting for the first if asked to."""
    wait_s = _query(call, _ResultQuery).wait
    if len(call.event) > NAME_MAX or not call.event.isprintable():
        raise invalid(FieldError("name", f"a value's name has 1 to {NAME_MAX} printable characters"))
    return await _awaited(
        call, "value", wait_s, lambda: call.service.client.queue.aquery(call.job_id, call.event, wait_s)
    )


async def _awaited(call: ApiCall, what: str, wait_s: float, read: Callable[[], Coroutine[Any, Any, Any]]) -> Response:
    await current_state(call)
    try:
        if wait_s:
            with call.service.quotas.stream(call.grant):
                value = await call.hold(read())
        else:
            value = await read()
    except ResultTimeout:
        return json_response(await current_state(call), 202)
    except JobFailed as error:  # its message may hold anything that the job knew
        raise Refusal(
            409,
            "JobFailed",
            "the job failed or was cancelled: `callboard job` shows an operator why",
            state=(await current_state(call)).state,
            kind=error.kind,
        ) from error
    except NotFound as error:
        raise Refusal(
            404,
            f"NoSuch{what.title()}",
            f"the job has no {what} of this name, and will get none",
            state=(await current_state(call)).state,
        ) from error
    except ResultLost as error:
        LOG.info("no result for %s: %r", call.grant.by, error.message)
        raise await call.service.run(partial(_result_lost, call)) from error
    await current_state(call)  # the id may be another job's by now
    return await call.service.run(lambda: json_response(JobResult(value)))


def _result_lost(call: ApiCall) -> Refusal:
    until_ms = _job(call).result_until_ms
    if until_ms is None or until_ms <= call.service.client.store.store_now_ms():
        cause = "is not retained: see the job's option result_ttl"
    else:
        cause = "could not be serialised, was too large or is missing: the server's log has the cause"
    return Refusal(410, "ResultLost", f"the job completed, but this result {cause}")


@_in_thread_with_body
def send(call: ApiCall, data: bytes) -> Response:
    """Send an event to the job."""
    value = event_value(call.request.headers.get("content-type", ""), data)
    if (response := ping_response(call.request, value)) is None:
        return json_response(Sent(_send(call, value)))
    LOG.info("%s sent a ping to job %s, which does not count as the event", call.grant.by, _job(call).id)
    return response


def _send(call: ApiCall, value: Any, reason: str = "") -> bool:
    job, queue = _job(call), call.service.client.queue
    if len(call.event) > NAME_MAX or not call.event.isprintable():
        raise invalid(FieldError("name", f"an event's name has 1 to {NAME_MAX} printable characters"))
    if job.list_name == debounce.WAIT_LIST:
        raise Refusal(409, "Conflict", "the job is still being debounced: send the event once it is due")
    try:
        accepted = events.send(
            queue.store, job.id, call.event, value, None, _reach(call, job), reply=checked_reply(call.grant.by, reason)
        )
    except Conflict as error:  # its message has ids that the grant may not cover
        raise Refusal(409, "Conflict", "several jobs wait for this event: send it to each under its own id") from error
    except NotFound as error:
        question = read_question(queue.store, job.id, call.event)
        if question.is_shared_free and not question.is_answered:
            raise _ended() from error
        accepted = False  # a repeated delivery: after an error, providers retry or disable the webhook
    LOG.info("%s sent the event %r to job %s%s", call.grant.by, call.event, job.id, "" if accepted else " too late")
    if accepted:
        call.service.changes.count(queue.store, API_SEND, job.queue, call.grant.by)
    return accepted


def _reach(call: ApiCall, job: JobRecord) -> Reach:
    """Return who else gets the event: a grant for one job of a workflow must not answer for the others."""
    if not isinstance(call.grant, Link):
        if call.grant.tenant is not None:
            return Reach.EXCLUSIVE
        if call.grant.covers(FLOW_NAME, None):
            return Reach.SHARED
    return events.reach_of_link(call.service.client.store, job, call.event)


def _ended() -> Refusal:
    return Refusal(410, "JobEnded", "the job has ended, and takes no more answers")


@_in_thread_with_body
def post(call: ApiCall, data: bytes) -> Response:
    """Add a message to the job's inbox."""
    job, queue, headers = _job(call), call.service.client.queue, call.request.headers
    if job.list_name == debounce.WAIT_LIST:
        raise Refusal(409, "Conflict", "the job is still being debounced: post the message once it is due")
    try:
        reader = queue.post(
            job.id, event_value(headers.get("content-type", ""), data), id=headers.get("idempotency-key")
        )
    except NotFound as error:
        raise Refusal(410, "JobEnded", "the job has ended, and takes no more messages") from error
    except QueueFull as error:
        raise Refusal(429, "QueueFull", "the job's inbox is full: try again when it has taken messages") from error
    LOG.info("%s posted a message to job %s", call.grant.by, reader)
    call.service.changes.count(queue.store, API_POST, job.queue, call.grant.by)
    return json_response(Posted(reader))


async def cancel(call: ApiCall) -> Response:
    """Cancel the job."""
    before = await current_state(call)
    done = await call.service.run(lambda: call.service.client.order(CancelJob(call.job_id), by=call.grant.by))
    too_late = " too late" if done.count == CancelResult.TOO_LATE else ""
    LOG.info("%s cancelled job %s%s", call.grant.by, call.job_id, too_late)
    at_once = done.count == CancelResult.CANCELLED and before.state != "failed"  # a refused job stays failed
    return json_response(CurrentState("cancelled") if at_once else await current_state(call), 202)


@_in_thread_with_body
def reschedule(call: ApiCall, data: bytes) -> Response:
    """Give the job a new due time."""
    job, body = _job(call), _validated(parse_json(data), NewTime)
    if body.delay and job.unique is not None and cast("ApiToken", call.grant).tenant is not None:
        raise Refusal(
            403, "Forbidden", "other tenants may share this job's unique key, so a tenant's token can only run it now"
        )
    try:
        done = call.service.client.order(RescheduleJob(job.id, body.delay), by=call.grant.by)
    except Conflict as error:
        raise Refusal(409, "Conflict", error.message) from error
    LOG.info("%s rescheduled job %s", call.grant.by, job.id)
    return json_response(Due(instant(done.count)))


@_in_thread
def why(call: ApiCall) -> Response:
    """Return the reason for the job's state."""
    job = _job(call)
    sees_all_jobs = isinstance(call.grant, ApiToken) and call.grant.tenant is None
    reason = reason_of(call.service.client, job, names_backlogs=sees_all_jobs)
    return json_response(Why(state_name(job), *reason))


@_in_thread
def list_approvals(call: ApiCall) -> Response:
    """Return a page of the open approvals that the token covers."""
    first = _query(call, _PageQuery).first
    found, after = read_page(call.service.client.store, cast("ApiToken", call.grant).tenant, first)
    return json_response(approvals.as_page(approvals.visible(call.grant, found), call.service.masks, after))


async def job_approvals(call: ApiCall) -> Response:
    """Return the open approvals of the job and its descendants."""
    return await call.service.run(lambda: json_response(approvals.as_page(approvals.of_job(call), call.service.masks)))


@_in_thread_with_body
def decide(call: ApiCall, data: bytes) -> Response:
    """Answer an open approval, with a reason."""
    body = _validated(parse_json(data), Decision)
    named = [one for one in approvals.of_job(call) if one.name == call.event]
    if len(chosen := [one for one in named if one.job_id == call.job_id] or named) > 1:
        raise Refusal(409, "Conflict", "several jobs ask under this name: answer each under its own id")
    return json_response(
        Sent(
            any(approvals.answer(call, one, approved=body.approved, reason=body.reason, user=body.by) for one in chosen)
        )
    )


@_in_thread
def ask(call: ApiCall) -> Response:
    """Show a link's question. This writes nothing, since mail scanners fetch links."""
    store, job = call.service.client.store, _job(call)
    flow = flow_of(job.id)
    if store.job_states([flow]).get(flow) not in (None, *LIVE):
        raise _ended()
    if found := approvals.of_job(call):
        return page("Do you approve?", "The first answer holds.", forms=approval_forms(found, call.service.masks))
    if not call.event:
        return page(*_NONE_OPEN)
    question = read_question(store, job.id, call.event)
    if question.is_answered or job.id in question.overdue:
        return page("Already answered", _TOO_LATE)
    if job.state not in LIVE and _reach(call, job) is Reach.EXCLUSIVE:
        raise _ended()
    if approvals.is_closed(call, job):
        return page(*_NONE_OPEN)
    rule = "The first answer holds." if _is_awaited(call, job) else _NOT_WAITING
    return page(f"{call.event}?", f"This is about {job.id}. {rule}", forms=form())


def _is_awaited(call: ApiCall, job: JobRecord) -> bool:
    """Return True if a job waits for the link's event, or is still on its way to its first wait."""
    store = call.service.client.store
    mailbox_id = flow_of(job.id) if job.state is JobState.COMPLETED else job.id
    if waiters := sorted(read_question(store, mailbox_id, call.event).waiters):
        # The deadline of a `wait_first` is a wait of its own.
        now_ms, sleepers = store.store_now_ms(), (sleeper_of(store, one) for one in store.records(waiters[:10]))
        return any(one is None or not one.is_due(now_ms) for one in sleepers)
    return (
        job.name != FLOW_NAME
        and not events.may_have_asked(store, job.id, call.event)
        and not children_of(store, job.id, 1)
    )


@_in_thread_with_body
def answer(call: ApiCall, data: bytes) -> Response:
    """Send the answer of a link's form as true or false."""
    fields = parse_qs(data[:_FORM_MAX_BYTES].decode(errors="replace"))
    word, key, reason = (
        "".join(fields.get(name, ())).replace("\r\n", "\n") for name in ("answer", "approval", "reason")
    )
    if not (key or call.event):
        raise Refusal(403, "Forbidden", "this request needs a link that may send exactly one event, or its page's form")
    if word not in ("yes", "no"):
        raise invalid(FieldError("answer", "give yes or no as a form's field; JSON goes to /events/NAME"))
    if len(reason) > REASON_MAX:
        raise invalid(FieldError("reason", f"a reason has up to {REASON_MAX} characters"))
    if key:
        accepted = any(
            approvals.answer(call, one, approved=word == "yes", reason=reason)
            for one in approvals.of_job(call)
            if key_of(one) == key
        )
    elif approvals.is_closed(call, job := _job(call)):
        accepted = False
    else:
        is_awaited = _is_awaited(call, job)
        if (accepted := _send(call, word == "yes", reason)) and not is_awaited:
            return page("Not awaited", f"You answered {word}. {_NOT_WAITING}")
    others = approval_forms(approvals.of_job(call), call.service.masks) if key else ""
    more = " This is still open:" if others else ""
    if accepted:
        return page("Thank you", f"Your answer is recorded: {word}.{more}", forms=others)
    return page("Already answered", f"{_TOO_LATE} Your answer changed nothing.{more}", forms=others)
