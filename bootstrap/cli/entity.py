"""`callboard entity`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import click

from callboard.cli.job import to_dict
from callboard.cli.masking import masks, reveal_option
from callboard.cli.options import EXIT_CODES, client_of, common_options
from callboard.cli.output import ago, echo, echo_json, echo_verbatim, hint
from callboard.cli.tables import table
from callboard.config.sources import Config
from callboard.core.monitoring.state_names import state_name
from callboard.core.text.printable import first_line, json_text, printable
from callboard.reads.entities import WAITING_MAX, read_entity

if TYPE_CHECKING:
    from callboard.core.records import JobRecord

_STATE_MAX: Final = 1_000


@click.command("entity", epilog=EXIT_CODES)
@click.argument("key")
@reveal_option
@common_options
def entity(key: str, *, as_json: bool, **flags: Any) -> None:
    """Show a serial key's state, its turn, and its jobs. These are the waiting ones, and the last that ran.

    \b
      callboard entity account:7

    The last jobs are the one that last changed the state, and those among the store's newest 500 of each outcome.
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is
    store = client_of(Config(flags)).store
    found = read_entity(store, key)
    if as_json:
        echo_json(
            {
                "key": key,
                **found._asdict(),
                "state": masks().value(found.state),
                "turn": next(map(_masked_dict, found.turn), None),
                "waiting": list(map(_masked_dict, found.waiting)),
                "recent": list(map(_masked_dict, found.recent)),
            }
        )
        return
    echo_verbatim(
        printable(f"state: {found.unreadable or first_line(json_text(masks().value(found.state)), _STATE_MAX)}")
    )
    now_ms = store.store_now_ms()
    rows = [
        (role, job.id, job.name, state_name(job), ago(now_ms, job.pushed_ms), ago(now_ms, job.finished_ms))
        for role, jobs in (("has it", found.turn), ("waits", found.waiting), ("over", found.recent))
        for job in jobs
    ]
    if rows:
        echo()
        table(("TURN", "ID", "NAME", "STATE", "PUSHED", "ENDED"), rows, cut={"NAME": 12}, spare=("ENDED", "PUSHED"))
    else:
        hint("no job has the turn, and none waits")
    if found.more_waiting:
        hint(f"of the jobs that wait, the first {WAITING_MAX} are shown")


def _masked_dict(job: JobRecord) -> dict[str, Any]:
    return to_dict(masks().masked(job))
