"""A push on behalf of a token. It blocks."""

from __future__ import annotations

import hashlib
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from callboard.api.bodies import FieldError, Pushed, to_json
from callboard.api.problems import Refusal, invalid
from callboard.api.scopes import check_id
from callboard.core.body import read_body
from callboard.core.scheduling.debounce import find_job
from callboard.core.scheduling.replace import live_holders
from callboard.core.storage.push_errors import after_push
from callboard.pushes.duplicates import id_conflict
from callboard.pushes.hooks import within_hooks
from callboard.pushes.job_template import Debounced, push_debounced
from callboard.pushes.shared_writes import push_one
from callboard.reads.jobs import tenant_of

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.api.bodies import Push
    from callboard.api.service import Service
    from callboard.core.definitions.definition import BoundJob
    from callboard.core.grants import ApiToken
    from callboard.core.ports import JobStore
    from callboard.core.records import NewJob
    from callboard.queue import Queue

KEY_MAX_CHARS: Final = 255


def push_job(service: Service, token: ApiToken, job: BoundJob, body: Push, idempotency_key: str | None) -> Pushed:
    """Push a job within the application's hooks. Raises Refusal, and as `Queue.push`."""
    queue, request_id, created = service.client.queue, _request_id(token, body, idempotency_key), False

    def write(given: Mapping[str, Any]) -> list[str]:
        nonlocal created
        new = queue.prepare(job, given)
        if not token.covers(new.name, tenant_of(new)):
            raise Refusal(
                403,
                "Forbidden",
                f"this token may only push jobs whose option `tenant` is {token.tenant!r} with the given arguments",
            )
        new = service.scopes.confine(token, job.definition, new, body.tags or ())
        job_id, created = _write(queue.store, token, new, request_id, has_id="id" in given)
        return [job_id]

    options = _options(queue, token, job, body, request_id)
    options["headers"] |= service.scopes.headers(token)
    (job_id,) = within_hooks(lambda: [job.definition], queue.name, options, write)
    return Pushed(job_id, created)


def _request_id(token: ApiToken, body: Push, key: str | None) -> str | None:
    if key is None:
        return None
    if body.id or not 0 < len(key) <= KEY_MAX_CHARS:
        raise invalid(FieldError("Idempotency-Key", f"give 1 to {KEY_MAX_CHARS} characters, and no id beside it"))
    return "key-" + hashlib.sha256(to_json([token.name, token.tenant, body.job, key])).hexdigest()[:32]


def _options(queue: Queue, token: ApiToken, job: BoundJob, body: Push, request_id: str | None) -> dict[str, Any]:
    options: dict[str, Any] = {"headers": {"pushed_by": token.by}}
    unique = job.definition.options.unique
    if isinstance(body.id, str):
        check_id(queue.store, token, body.id)
        options["id"] = body.id
    elif request_id is not None and (unique is None or unique.debounce is None):  # a debounced job takes no id
        options["id"] = request_id
    if isinstance(body.delay, float):
        options["delay"] = body.delay
    if body.tags:  # a push's tags replace the job's own, which a caller must not remove
        options["tags"] = [*read_body(queue.prepare(job, {}).body).options.get("tags", ()), *body.tags]
    return options


def _write(store: JobStore, token: ApiToken, new: NewJob, request_id: str | None, *, has_id: bool) -> tuple[str, bool]:
    check_holder = partial(_check_holder, store, token, new)
    if isinstance(new, Debounced):
        job_id = push_debounced(store, new, request_id=request_id, before_replace=check_holder)
        return job_id, job_id == new.id
    for holder_id in live_holders(store, new) if new.replaces else ():
        check_holder(holder_id)
    receipt = push_one(store, new, exact=has_id)
    created = bool(receipt.new) if has_id else receipt.ids[0] == new.id
    if not created:
        with after_push((new.id,)):  # a store that repeats an unanswered write counts its job as known
            check_holder(receipt.ids[0])
    return receipt.ids[0], created


def _check_holder(store: JobStore, token: ApiToken, new: NewJob, holder_id: str) -> None:
    holder = find_job(store, holder_id)
    if holder is not None and not token.covers(holder.name, tenant_of(holder)):
        raise Refusal(409, "Conflict", "a job of another name or tenant has this id or unique key: use another one")
    if holder is not None and holder.id == new.id and (error := id_conflict(store, new, holder)) is not None:
        raise Refusal(409, "Conflict", error.message)
