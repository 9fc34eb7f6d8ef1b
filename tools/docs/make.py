"""Makes the files that are drawn from the code: pages of docs/, and two examples.

A test of each says when it is out of date.
"""

from __future__ import annotations

from pathlib import Path

from lifecycle_page import document
from reference_page import OPTIONS_HEAD, commands_page, events_page, options_table, settings_page

from callboard.actors.dispatcher import Dispatcher
from callboard.actors.leader.pruner import Pruner
from callboard.actors.leader.tasks import TASKS
from callboard.actors.scheduler import Scheduler
from callboard.backends.interpreter.patches import PATCHES
from callboard.cli.starters import container, unit
from callboard.core.durable.job_warnings import WARNINGS

DOCS = Path(__file__).resolve().parents[2] / "docs"


def jobs_page() -> str:
    """The page as it is written, with its table of options as it is now."""
    text = (DOCS / "reference/jobs.md").read_text()
    start = text.index(OPTIONS_HEAD)
    return text[:start] + options_table() + text[text.index("\n\n", start) + 1 :]


def with_rows(text: str, head: str, rows: list[tuple[str, ...]]) -> str:
    """Return a page in which the table under this head has these rows."""
    start = text.index(head)
    lines = [head, "|---" * len(rows[0]) + "|", *(f"| {' | '.join(row)} |" for row in rows)]
    return text[:start] + "\n".join(lines) + ("".join(text[start:].partition("\n\n")[1:]) or "\n")


def patches_page() -> str:
    """Return the page with the current table of patches."""
    rows = [
        (
            f"`{name}`",
            patch.purpose,
            patch.if_disabled,
            "; ".join(f"`{target.replace(':', '.')}.{'`, `'.join(names)}`" for target, names in patch.targets.items()),
        )
        for name, patch in PATCHES.items()
    ]
    return with_rows((DOCS / "reference/workers.md").read_text(), "| patch | purpose | if disabled | functions |", rows)


def warnings_page() -> str:
    """Return the page with the current tables of warnings."""
    text, rules = (DOCS / "reference/durable.md").read_text(), [(f"`{code}`", rule) for code, rule in WARNINGS.items()]
    text = with_rows(text, "| warning | the job |", [(code, rule.refuses) for code, rule in rules if rule.refuses])
    return with_rows(
        text, "| warning | cause | remedy |", [(code, rule.warns, rule.remedy) for code, rule in rules if rule.warns]
    )


def tasks_page() -> str:
    """Return the page with the current list of the leader's tasks."""
    owners = {owner.__name__: owner for owner in (Dispatcher, Pruner, Scheduler)}
    rows = [
        (f"`{timer.__name__}`", f"`{owner}.{task}`", getattr(owners[owner], task).__doc__)
        for (owner, timer), tasks in TASKS.items()
        for task in tasks
    ]
    return with_rows((DOCS / "internals/leader.md").read_text(), "| timer | task | work |", rows)


def example_unit() -> str:
    """Return the text of examples/deployment/callboard.service."""
    return unit(
        "callboard",
        "/srv/myapp",
        "/srv/myapp/venv/bin/callboard",
        ["--app", "myapp.jobs", "--queue", "emails:10", "--queue", "default:4"],
    )


def example_container() -> str:
    """Return the text of examples/deployment/Containerfile."""
    return container(["--app", "myapp.jobs", "--queue", "default:4"], wheels=False)


PAGES = {
    "reference/jobs.md": jobs_page,
    "reference/commands.md": commands_page,
    "reference/settings.md": settings_page,
    "reference/events.md": events_page,
    "internals/lifecycle.md": document,
    "reference/workers.md": patches_page,
    "reference/durable.md": warnings_page,
    "internals/leader.md": tasks_page,
    "../examples/deployment/callboard.service": example_unit,
    "../examples/deployment/Containerfile": example_container,
}


def main() -> None:
    """Write every page."""
    for name, page in PAGES.items():
        (DOCS / name).write_text(page())


if __name__ == "__main__":
    main()
