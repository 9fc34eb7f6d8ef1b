"""`callboard approvals`, `approve` and `deny`."""

from __future__ import annotations

from dataclasses import asdict
from textwrap import indent
from typing import TYPE_CHECKING, Any

import click

from callboard.cli.masking import masks, reveal_option
from callboard.cli.options import EXIT_CODES, client_of, common_options
from callboard.cli.output import echo_done, echo_json, echo_verbatim, hint, instant
from callboard.cli.send import ANSWERED
from callboard.config.sources import Config
from callboard.control.commands import this_user
from callboard.core.errors import InvalidArgument
from callboard.core.text.printable import printable
from callboard.reads.approvals import detail_texts, summary_of

if TYPE_CHECKING:
    from callboard.reads.approvals import Approval


@click.command("approvals", epilog=EXIT_CODES)
@click.argument("job_id", metavar="[ID]", required=False)
@click.option("--tenant", help="Only those of this tenant's jobs.")
@click.option("--limit", type=click.IntRange(1, 1_000_000), default=100, show_default=True, help="The most to list.")
@reveal_option
@common_options
def approvals(job_id: str | None, *, tenant: str | None, limit: int, as_json: bool, **flags: Any) -> None:
    """List the questions that wait for a person's answer. The oldest come first.

    \b
      callboard approvals
      callboard approvals order:17 --json

    With ID, only those of that job or workflow, and of its children. A wait is listed if it has question=.
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is
    found = client_of(Config(flags)).queue.approvals(job_id, tenant=tenant, limit=limit + 1)
    if as_json:
        echo_json([_as_dict(one) for one in found[:limit]])
    elif found:
        echo_verbatim("\n\n".join(map(_describe, found[:limit])))
    else:
        hint("no approval is open")
    if len(found) > limit:
        hint("more are open: raise --limit")


def _as_dict(approval: Approval) -> dict[str, Any]:
    return {**asdict(approval), "details": masks().value(approval.details), "summary": _summary(approval)}


def _summary(approval: Approval) -> str:
    return (
        approval.summary if approval.unreadable else summary_of(approval.question, approval.details, masks().patterns)
    )


def _describe(approval: Approval) -> str:
    asked, expires = (at and instant(round(at.timestamp() * 1000)) for at in (approval.asked_at, approval.expires_at))
    tenant = "" if approval.tenant is None else f", tenant {approval.tenant}"
    return "\n".join(
        [
            printable(approval.question or approval.summary),
            *(indent(f"{name}: {text}", "    ") for name, text in detail_texts(approval.details, masks().patterns)),
            printable(f"  job {approval.job_id} ({approval.job_name}{tenant}), event {approval.name!r}"),
            f"  asked {asked}, {f'open until {expires}' if expires else 'without a deadline'}",
        ]
    )


def _answer_command(verb: str, done: str, *, value: bool) -> click.Command:
    @click.command(
        verb,
        epilog=f"{EXIT_CODES} {ANSWERED}: no such approval is open.",
        help=(
            f"Answer an open approval with {str(value).lower()}. Your user name is recorded.\n\n"
            f"\b\n  callboard {verb} order:17 --reason 'checked by phone'\n\n"
            "EVENT is needed if the job has several. `callboard approvals` lists them."
        ),
    )
    @click.argument("job_id", metavar="ID")
    @click.argument("event", required=False)
    @click.option("--reason", default="", help="Why; it is stored with the answer.")
    @common_options
    def answer(job_id: str, event: str | None, *, reason: str, as_json: bool, **flags: Any) -> int:
        queue = client_of(Config(flags)).queue
        found = [one for one in queue.approvals(job_id) if event in (None, one.name)]
        if len(found) > 1 and (event is None or len(found := [one for one in found if one.job_id == job_id]) != 1):
            raise InvalidArgument(
                f"{job_id} has several open approvals: give the job and the event of one, as "
                "`callboard approvals` shows them"
            )
        sent = bool(found) and queue.answer(found[0], value, by=this_user(), reason=reason)
        text = (
            f"{done}: {_summary(found[0])}"
            if sent
            else (f"not sent: {job_id} has no such open approval; `callboard approvals` lists those that are")
        )
        echo_done(printable(text), {"sent": sent, "approval": _as_dict(found[0]) if found else None}, as_json=as_json)
        return 0 if sent else ANSWERED

    return answer


approve = _answer_command("approve", "approved", value=True)
deny = _answer_command("deny", "denied", value=False)
