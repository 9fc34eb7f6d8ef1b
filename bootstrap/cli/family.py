"""A job's parent, children and waits in `callboard job`, and the advice of `callboard failed`."""

from __future__ import annotations

from dataclasses import asdict
from typing import TYPE_CHECKING, Any

from callboard.cli.masking import masks
from callboard.cli.output import echo, echo_verbatim, hint, instant
from callboard.core.durable.restarts import lineage_of
from callboard.core.durable.sleepers import send_command
from callboard.core.durable.steps import WaitKind
from callboard.core.monitoring.family import describe_progress
from callboard.core.monitoring.previews import preview
from callboard.core.text.printable import json_text, printable
from callboard.reads.family import SHOWN_MAX, parent_id, read_children, remedies, remedy_of
from callboard.reads.inboxes import read_inbox
from callboard.reads.sleepers import sleeper_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord


def print_family(store: JobStore, job: JobRecord) -> None:
    """Print a job's parent and forks, the events that it waits for, and its children."""
    if parent := parent_id(store, job.id):
        echo(printable(f"{'parent':<10}{parent}"))
    for label, other in zip(("fork of", "forked as"), lineage_of(store, job.id), strict=True):
        if other:
            echo(printable(f"{label:<10}{other}"))
    asleep = sleeper_of(store, job)
    for one in asleep.waits if asleep else ():
        if one.what is WaitKind.EVENT:
            until = "" if one.until_ms is None else f" until {instant(one.until_ms)}"
            echo(printable(f"{'awaits':<10}{one.name}{until}: {send_command(one.mailbox_id, one.name)}"))
    if (inbox := read_inbox(store, job)).count:
        echo(printable(f"{'inbox':<10}{': '.join(filter(None, (inbox.summary, inbox.unreadable)))}"))
        for message in inbox.messages:
            echo_verbatim(printable(f"{'':10}{json_text(preview(message, 200, masks().patterns))}"))
    children, more = read_children(store, job.id, SHOWN_MAX)
    for child in map(masks().child, children):
        how = ": ".join(filter(None, (child.state, describe_progress(child, with_message=True))))
        echo(printable(f"{'child':<10}{child.name}  {how}  {child.job_id or child.id}"))
    if more:
        echo(f"and {more:,} more: --json lists all")


def to_dict(store: JobStore, job: JobRecord) -> dict[str, Any]:
    """Return a job's parent and all its waits and children as plain data for JSON."""
    asleep = sleeper_of(store, job)
    waits = [
        {
            "what": one.what.name.lower(),
            "name": one.name,
            "id": one.mailbox_id,
            "since_ms": one.since_ms,
            "until_ms": one.until_ms,
        }
        for one in (asleep.waits if asleep else ())
    ]
    inbox = read_inbox(store, job, 100)
    return {
        "parent": parent_id(store, job.id),
        "children": [asdict(masks().child(one)) for one in read_children(store, job.id)[0]],
        "inbox": asdict(inbox) | {"messages": list(map(masks().value, inbox.messages))},
        "awaits": waits,
        "compensations": remedy_of(store, job).undo or None,
        **{key: other or None for key, other in lineage_of(store, job.id)._asdict().items()},
    }


def hint_parents(store: JobStore, jobs: Sequence[JobRecord]) -> None:
    """Name the parents that have failed with these jobs: a child's retry alone leaves them failed."""
    parents = {
        one.retry.id for job_id, one in remedies(store, jobs).items() if one.retry.id != job_id and not one.compensated
    }
    for parent in sorted(parents):
        hint(
            printable(
                f"note: job {parent} failed with its child: `callboard failed retry {parent}` retries it, and "
                "its failed children"
            )
        )
