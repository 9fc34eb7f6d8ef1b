"""`callboard stream`."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING, Any

import click

from callboard.cli.masking import masks, reveal_option
from callboard.cli.options import EXIT_CODES, client_of, common_options
from callboard.cli.output import echo, echo_verbatim, hint
from callboard.config.sources import Config
from callboard.core.errors import ResultTimeout
from callboard.core.text.printable import json_text, printable, printable_lines, running_text

if TYPE_CHECKING:
    from collections.abc import Iterable

    from callboard.core.durable.streams import Piece


@click.command("stream", epilog=EXIT_CODES)
@click.argument("job_id", metavar="ID")
@click.option("--after", metavar="PIECE", help="Start after the piece with this id; --json shows the ids.")
@click.option("--no-follow", is_flag=True, help="Print what was emitted so far, and exit.")
@reveal_option
@common_options
def stream(job_id: str, after: str | None, *, no_follow: bool, as_json: bool, **flags: Any) -> int:
    """Follow the stream that a job emits.

    \b
      callboard stream chat:17
      callboard stream chat:17 --json --no-follow

    Texts are joined, and other values are lines of JSON. A rollback is reported on standard error. With --json, each
    piece is a line. The command ends with the job, and fails if that has failed or was cancelled.
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is
    queue = client_of(Config(flags)).queue
    try:
        (_print_json if as_json else _print_text)(queue.stream(job_id, after, 0 if no_follow else None))
    except ResultTimeout:  # only with --no-follow
        return 0
    state = queue.job(job_id).state
    if state in ("failed", "cancelled"):
        hint(printable(f"the job has ended as {state}; `callboard job {shlex.quote(job_id)}` shows more"))
        return 1
    return 0


def _print_json(pieces: Iterable[Piece]) -> None:
    for piece in pieces:
        echo_verbatim(json_text(piece._replace(value=masks().value(piece.value))._asdict()))


def _print_text(pieces: Iterable[Piece]) -> None:
    step, mid_line = None, False
    try:
        for piece in pieces:
            value = masks().value(piece.value)
            text = running_text(value)
            if mid_line and (text is None or piece.step != step):
                echo()
                mid_line = False
            step = piece.step
            if piece.rollback:
                hint(f"rolled back: the pieces {'outside steps' if step is None else f'of step {step!r}'} so far")
            elif text is None:
                echo_verbatim(json_text(value))
            elif text:
                click.echo(printable_lines(text), nl=False)
                mid_line = not text.endswith("\n")
    finally:
        if mid_line:
            echo()
