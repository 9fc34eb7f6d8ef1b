"""`callboard send` and `callboard post`: an event or a message for a job."""

from __future__ import annotations

import json
import shlex
from typing import Any, NoReturn

import click

from callboard.cli.options import EXIT_CODES, client_of, common_options
from callboard.cli.output import echo_done
from callboard.client import post_message, send_event
from callboard.config.sources import Config
from callboard.core.errors import InvalidArgument
from callboard.core.text.printable import printable

ANSWERED = 4
"""The exit code if the event was already sent, or its wait has timed out."""


@click.command("send", epilog=f"{EXIT_CODES} {ANSWERED}: the event was already sent, or its wait timed out.")
@click.argument("job_id", metavar="ID")
@click.argument("name")
@click.argument("value", required=False, default="true")
@click.option(
    "--exclusive", is_flag=True, help="If ID is one job of a workflow, keep the event from its event() steps."
)
@click.option("--reason", default="", help="Why; it is stored with the event, as is your user name.")
@common_options
def send(job_id: str, name: str, value: str, *, exclusive: bool, reason: str, as_json: bool, **flags: Any) -> int:
    """Send an event to a job or workflow that waits for it, now or later.

    \b
      callboard send order:17 approved
      callboard send order:17 approved false
      callboard send order:17 payment '{"amount": 5}'
      callboard send -- order:17 balance -5

    VALUE is JSON, and true unless given. Only the first event of a name counts, and none after the wait for it has
    timed out. The command fails if the job does not exist or has ended.
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is
    given = _parse_value(value)
    sent = send_event(client_of(Config(flags)).queue, job_id, name, given, exclusive=exclusive, reason=reason)
    text = (
        f"sent the event {name} to {job_id}"
        if sent
        else (
            f"not sent: {job_id} had its answer to {name} already, an earlier one or the end of its timeout; "
            f"`callboard job {shlex.quote(job_id)}` shows it"
        )
    )
    echo_done(printable(text), {"id": job_id, "name": name, "sent": sent}, as_json=as_json)
    return 0 if sent else ANSWERED


@click.command("post", epilog=EXIT_CODES)
@click.argument("job_id", metavar="ID")
@click.argument("value")
@click.option("--id", "post_id", metavar="KEY", help="For a day, another post with this key adds nothing.")
@common_options
def post(job_id: str, value: str, *, post_id: str | None, as_json: bool, **flags: Any) -> None:
    """Add a message to a job's inbox.

    \b
      callboard post cart:17 '{"add": "tea"}'

    VALUE is JSON. The job gets it from job.take. The command fails if the job does not exist or has ended.
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is
    given = _parse_value(value)
    reader = post_message(client_of(Config(flags)).queue, job_id, given, post_id)
    echo_done(printable(f"posted the message to {reader}"), {"id": reader}, as_json=as_json)


def _parse_value(text: str) -> Any:
    """Parse a value as JSON. Raises InvalidArgument."""
    try:
        return json.loads(text, parse_constant=_reject_constant)
    except (ValueError, RecursionError) as error:
        why = error if isinstance(error, ValueError) else "it is nested too deeply"
        raise InvalidArgument(
            f"the value is not valid JSON: {why}. Write true, false, a number, or a "
            "text with quotes of its own, as in '\"yes\"'",
            cause=error,
        ) from error


def _reject_constant(word: str) -> NoReturn:
    raise ValueError(f"{word} is not a number")
