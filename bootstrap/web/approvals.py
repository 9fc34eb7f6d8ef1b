"""The Approvals page, and the forms that answer an approval there and on the pages of jobs and workflows."""

from __future__ import annotations

from collections import Counter
from functools import partial
from hashlib import sha256
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.checks import lookup_id
from callboard.core.errors import InvalidArgument, QueueError
from callboard.core.kv.values import NUMBER_MAX
from callboard.core.text.printable import count
from callboard.reads.approvals import approvals_of, approvals_under, detail_texts, key_of, read_page, summary_of
from callboard.web.access import Role
from callboard.web.bulk import Task
from callboard.web.commands import Ask, Command, bring, field, number_in
from callboard.web.redaction import HIDDEN

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.reads.approvals import Approval
    from callboard.web.page_context import Links, PageContext

_VALUES: Final = {"approve": True, "deny": False}
_FIELDS: Final = ("job", "approval", "about", "reason", "page", "of", "q", "id")
_ANCHOR: Final = "approval-"


class ApprovalForm(NamedTuple):
    """An approval, redacted for the user. `anchor` also names it in a selection."""

    anchor: str
    job_id: str
    event: str
    job_name: str
    tenant: str | None
    question: str
    summary: str
    details: list[tuple[str, str]]
    times: str
    actions: list[Ask]


def page(context: PageContext) -> dict[str, Any]:
    """Return the template's variables."""
    tenant = context.query.get("tenant") or None
    first = min(number_in(context.query, "from"), NUMBER_MAX) if "from" in context.query else 0
    found, after = context.read(read_page, tenant, first)
    total = context.now.status.approvals
    number = "No approval is" if str(total) == "0" else f"{total} approval{' is' if total.number == 1 else 's are'}"
    sentence = f"The open approvals of {tenant[:200]}." if tenant else f"{number} open."
    return {
        "sentence": sentence,
        "tenant": tenant,
        "forms": [form_of(context, one, "", tenant or "") for one in found],
        "later": after and context.to.page("approvals", **{"tenant": tenant or "", "from": after}),
    }


def forms_under(context: PageContext, job_id: str, page_name: str) -> list[ApprovalForm]:
    """Return the forms for the page of a live job or workflow."""
    found = context.read(approvals_under, job_id)
    return [form_of(context, one, page_name, job_id) for one in found]


def form_of(context: PageContext, approval: Approval, page_name: str = "", subject: str = "") -> ApprovalForm:
    """Return an approval's form. `page_name` and `subject` say which page to return to."""
    sees, masks = context.person.sees, context.person.masks
    question = (approval.question or approval.summary) if sees else f"{approval.name} (its question is {HIDDEN})"
    details = approval.details if sees else {}
    until = (
        "without a deadline"
        if approval.expires_at is None
        else (f"open until {context.when(round(approval.expires_at.timestamp() * 1000))}")
    )
    fields = {
        "job": approval.job_id,
        "approval": key_of(approval),
        "about": summary_of(question, details, masks),
        "page": page_name,
        "of": subject,
    }
    return ApprovalForm(
        _anchor(approval),
        approval.job_id,
        approval.name,
        approval.job_name,
        approval.tenant,
        question,
        fields["about"],
        detail_texts(details, masks),
        f"asked {context.now.age(round(approval.asked_at.timestamp() * 1000))} ago, {until}",
        [_ask(verb, fields) for verb in _VALUES if context.may(Role.OPERATE) and not approval.unreadable],
    )


def _anchor(approval: Approval) -> str:
    return _ANCHOR + sha256(key_of(approval).encode()).hexdigest()[:12]


def _selected(fields: Mapping[str, str]) -> dict[str, str]:
    """Return the job ids of the selected approvals, by anchor. A list of jobs submits all, and the selected ids."""
    shown = {name: job_id for name, job_id in fields.items() if name.startswith(_ANCHOR)}
    ids = fields.get("id", "").split() if "q" in fields else shown.values()
    if not (selected := {name: lookup_id(job_id) for name, job_id in shown.items() if job_id in ids}):
        raise InvalidArgument("no approval is selected")
    return selected


def _ask(verb: str, fields: Mapping[str, str]) -> Ask:
    label, sent = verb.capitalize(), {name: fields[name] for name in _FIELDS if name in fields}
    tone = "main" if _VALUES[verb] else "fail"
    if "job" in fields:
        return Ask(verb, label, f"{label} this? {field(fields, 'about')}", sent, tone=tone)
    selected = _selected(fields)
    question = f"{label} {count(len(selected), 'request')}? The first answer holds."
    return Ask(verb, f"{label} {len(selected):,}", question, sent | selected, tone=tone)


def _answer(verb: str, context: PageContext, fields: Mapping[str, str]) -> Task | str:
    queue = context.client.queue
    answer = partial(queue.answer, by=context.person.name, reason=fields.get("reason", "").strip())
    if "job" not in fields:
        selected = _selected(fields)

        def work(task: Task) -> None:
            for one in approvals_of(queue.store, *set(selected.values())):
                task.given += _anchor(one) in selected and answer(one, _VALUES[verb])
            task.refused += Counter({"no longer open": task.total - task.given})

        return Task(verb.capitalize(), len(selected), work, set(selected.values()))
    job_id, key = lookup_id(field(fields, "job")), field(fields, "approval")
    if not any(answer(one, _VALUES[verb]) for one in approvals_of(queue.store, job_id) if key_of(one) == key):
        raise QueueError(
            f"nothing was sent: this approval of job {job_id} is no longer open. It was answered, "
            "its time is over, or the job has ended; the job's page says which"
        )
    return f"The request of job {job_id} was {'approved' if _VALUES[verb] else 'denied'}."


def _back(to: Links, fields: Mapping[str, str]) -> str:
    if (page_name := fields.get("page")) in ("job", "workflow"):
        return to.page(page_name, id=fields.get("of", ""))
    if "q" in fields:
        return to.page("jobs", q=fields["q"])
    return to.page("approvals", tenant=fields["of"]) if fields.get("of") else to.page("approvals")


bring(
    {
        verb: Command(Role.OPERATE, partial(_ask, verb), partial(_answer, verb), _back, inputs=("reason",))
        for verb in _VALUES
    }
)
