"""`callboard celery`: tools for migrating from Celery."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from callboard.cli.celery_switch import export_tasks, import_tasks
from callboard.cli.main import SubGroup
from callboard.cli.options import EXIT_CODES, json_option
from callboard.cli.output import echo, echo_json, hint
from callboard.cli.tables import room, wrapped
from callboard.core.errors import NotFound
from callboard.core.text.printable import count, printable

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from callboard.celery.check.findings import Finding

_CAVEAT: Final = (
    "The code was read, not run: tasks that are made dynamically and installed packages were not seen. With "
    "callboard.celery, any task whose node dies runs again. To keep Celery's behaviour and change no file, run Celery "
    "itself on callboard: `callboard node --celery APP`. This check does not apply to that."
)


@click.group("celery", cls=SubGroup, commands=[import_tasks, export_tasks], epilog=EXIT_CODES)
def celery() -> None:
    """Move tasks from and to Celery's brokers; check a project.

    \b
      callboard celery import --celery proj.celery --broker redis://localhost:6379/0
      callboard celery check proj
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is


@celery.command("check", epilog=EXIT_CODES)
@click.argument("path", default=".")
@json_option
def check(path: str, *, as_json: bool) -> int:
    """Find what differs or is unsupported in a project that moves to callboard.celery, the copy of Celery's API.

    \b
      callboard celery check
      callboard celery check proj --json

    Its code is read, not run, and no file is changed. The exit code is 1 if something is not supported.
    `callboard node --celery` runs Celery itself, and needs no such check.
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is
    from callboard.celery.check.findings import with_problems  # noqa: PLC0415 - `callboard --help` needs none of it
    from callboard.celery.check.project import check_path  # noqa: PLC0415 - as above

    if not Path(path).exists():
        raise NotFound(f"there is no file or folder {path!r}", path)
    tasks, found, unread = check_path(Path(path))
    refused = with_problems(tasks, found)
    if as_json:
        echo_json(
            {
                "tasks": len(tasks),
                "tasks_with_problems": [f"{one.path}:{one.line} {one.name}" for one in refused],
                "findings": [one._asdict() for one in found if one.treatment != "works"],
                "unread": unread,
            }
        )
    else:
        for name, why in unread.items():
            hint(printable(f"{name} can't be read, and is left out: {why}"))
        files = len({one.path for one in tasks})
        places = len({(one.path, one.line) for one in found if one.treatment == "refused"})
        echo(
            f"Found {count(len(tasks), 'task')} in {count(files, 'file')}, and {count(places, 'place')} that "
            "callboard.celery does not support."
        )
        _echo_all(found)
        echo()
        echo(wrapped(_CAVEAT, room(), 0))
    return int(any(one.treatment == "refused" for one in found))


def _echo_all(found: Sequence[Finding]) -> None:
    for treatment, heading in (("refused", "Not supported"), ("differs", "Differs")):
        if some := [one for one in found if one.treatment == treatment]:
            echo(f"\n{heading}:")
            _echo_each(some)
    if moot := dict.fromkeys(one.what for one in found if one.treatment == "moot"):
        echo()
        echo(wrapped(printable(f"Not needed, and ignored: {', '.join(moot)}"), room(), 2))


def _echo_each(found: Iterable[Finding]) -> None:
    """Print findings, grouping identical ones from different places."""
    places: dict[tuple[str, str], list[str]] = {}
    for one in found:
        places.setdefault((one.what, one.note), []).append(f"{one.path}:{one.line}")
    for (what, remark), where in places.items():
        more = f" and {count(len(where) - 1, 'more place')}" if len(where) > 1 else ""
        text = remark if what in remark else f"{what}: {remark}"
        echo(f"  {printable(where[0])}{more}")
        echo(wrapped(f"    {printable(text)}", room(), 4))
