"""Makes the files that are drawn from the code: pages of docs/, and two examples.

A test of each says when it is out of date.
"""

from __future__ import annotations

from pathlib import Path

from lifecycle_page import document
from reference_page import OPTIONS_HEAD, options_table, reference_page

from callboard.cli.starters import container, unit

HERE = Path(__file__).parent


def jobs_page() -> str:
    """The page as it is written, with its table of options as it is now."""
    text = (HERE / "jobs-reference.md").read_text()
    start = text.index(OPTIONS_HEAD)
    return text[:start] + options_table() + text[text.index("\n\n", start) + 1:]


def example_unit() -> str:
    """Return the text of examples/deployment/callboard.service."""
    return unit("callboard", "/srv/myapp", "/srv/myapp/venv/bin/callboard",
                ["--app", "myapp.jobs", "--queue", "emails:10", "--queue", "default:4"])


def example_container() -> str:
    """Return the text of examples/deployment/Containerfile."""
    return container(["--app", "myapp.jobs", "--queue", "default:4"], wheels=False)


PAGES = {"jobs-reference.md": jobs_page, "reference.md": reference_page, "internals/lifecycle.md": document,
         "../examples/deployment/callboard.service": example_unit,
         "../examples/deployment/Containerfile": example_container}


def main() -> None:
    """Write every page."""
    for name, page in PAGES.items():
        (HERE / name).write_text(page())


if __name__ == "__main__":
    main()
