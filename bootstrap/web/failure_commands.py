"""The buttons that retry the jobs of one cause: first one as a trial, then the rest."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

from callboard.core.cluster.command_check import FORGET_MAX
from callboard.core.commands.retry_all import skip_reasons
from callboard.core.errors import NotFound
from callboard.core.lifecycle import Event
from callboard.core.messages import RetryFailed, RetryJobs
from callboard.core.monitoring.stored_causes import failed_for
from callboard.core.storage.job_states import in_parts
from callboard.core.text.printable import count
from callboard.reads.family import remedies
from callboard.web.access import Role
from callboard.web.bulk import Task
from callboard.web.commands import Ask, Command, bring, buttons, field, number_in, to_page
from callboard.web.job_commands import retry_dry_run

if TYPE_CHECKING:
    from callboard.core.records import JobRecord
    from callboard.web.commands import Fields
    from callboard.web.failed import Group
    from callboard.web.page_context import PageContext

_GONE: Final = "no longer failed, or run again since"
_CANDIDATES_MAX: Final = 20


def buttons_of(context: PageContext, group: Group) -> list[Ask]:
    """Return the button to retry one job or, once that has succeeded, the rest."""
    if group.tried == "waits" or group.remedy.compensated or not group.is_retryable:
        return []
    name = "retry-cause" if group.tried == "works" else "retry-one"
    fields = {
        "cause": group.key,
        "jobs": str(group.known.jobs),
        "again": "yes" if group.tried else "",
        "until": str(group.known.newest.finished_ms),
        "parent": "" if group.remedy.retry.id == group.known.newest.id else group.remedy.retry.name,
    }
    return buttons(context, [name], fields)


def _group(context: PageContext, fields: Fields) -> Group:
    for group in context.now.failed.groups:
        if group.key == fields["cause"]:
            return group
    raise NotFound("no failed job has this cause any more")


def _trial_button(fields: Fields) -> Ask:
    again = "again" if fields.get("again") else "first"
    what = f"one {fields['parent']}" if fields.get("parent") else "one"
    return Ask(
        "retry-one", f"Retry {what} {again}", "", {"cause": field(fields, "cause"), "until": fields.get("until", "")}
    )


def _retry_newest(context: PageContext, fields: Fields) -> str:
    """Retry one of the jobs that the page had counted.

    The newest has the arguments that are most likely to be valid still. But one that fails again is the newest again,
    and would keep the others from their trial, so those with fewer retries come first.
    """
    group, store = _group(context, fields), context.client.store
    now_ms = store.store_now_ms()
    until_ms = min(number_in(fields, "until"), now_ms) if fields.get("until") else now_ms
    jobs = next(filter(None, failed_for(store, group.key, until_ms, _CANDIDATES_MAX)), None)
    if jobs is None:
        raise NotFound("nothing was retried: the jobs that were shown have been retried or forgotten since")
    tops = {job_id: remedy.retry for job_id, remedy in remedies(store, jobs).items()}
    skipped = skip_reasons(store, list(tops.values()))
    newest = min(jobs, key=lambda one: (tops[one.id].id in skipped, _operator_retries(one)))
    job = tops[newest.id]
    retry_dry_run(context, [job.id], now_ms)
    context.order(RetryFailed(job.id, job.token))
    context.kept.failures.tries(group.cause, newest.id, now_ms, job.id)
    return ""  # its row follows the trial


def _operator_retries(job: JobRecord) -> int:
    return sum(run.end == Event.OPERATOR_RETRY.value for run in job.history)


def _rest_button(fields: Fields) -> Ask:
    jobs, sent = number_in(fields, "jobs"), {name: field(fields, name) for name in ("cause", "jobs", "until")}
    return Ask("retry-cause", f"Retry the other {jobs:,}", f"Retry {count(jobs, 'job')}?", sent, tone="main")


def _retry_rest(context: PageContext, fields: Fields) -> Task:
    """Retry the jobs of a cause that had failed when the button was rendered. The task searches for them."""
    key, store, jobs = _group(context, fields).key, context.client.store, number_in(fields, "jobs")
    until_ms = min(number_in(fields, "until"), store.store_now_ms())

    def work(task: Task) -> None:
        seen, left = set[str](), jobs
        for failed in failed_for(store, key, until_ms, jobs):
            tops = {one.retry.id: one.retry for one in remedies(store, failed).values()}
            found = [job for job in tops.values() if job.id not in seen]
            seen.update(tops)
            left -= len(failed)
            task.total -= len(failed) - len(found)  # retrying a parent covers all its children
            for part in in_parts(found, FORGET_MAX):
                done = context.order(RetryJobs(tuple(one.id for one in part), tuple(one.token for one in part)))
                task.given += done.count
                task.refused += Counter({done.text or _GONE: len(part) - done.count})
        task.refused += Counter({_GONE: left})

    return Task("Retry", jobs, work)


bring(
    {
        "retry-one": Command(Role.OPERATE, _trial_button, _retry_newest, to_page("failures")),
        "retry-cause": Command(Role.OPERATE, _rest_button, _retry_rest, to_page("failures")),
    }
)
