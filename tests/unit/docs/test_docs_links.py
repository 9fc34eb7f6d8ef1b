"""Links between the project's pages lead to files and headings that are there, and so do the files that pages name."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

import pytest
from kit import ROOT

if TYPE_CHECKING:
    from pathlib import Path

FOLDERS = ("docs", "benchmarks", "examples", "tests")
PAGES = sorted(
    str(path.relative_to(ROOT))
    for path in [*ROOT.glob("*.md"), *(path for folder in FOLDERS for path in (ROOT / folder).rglob("*.md"))]
)
CODE = re.compile(r"^```.*?^```|`[^`\n]*`", re.DOTALL | re.MULTILINE)
FILE = re.compile(r"`((?:core|actors|backends|bootstrap|tests|docs|benchmarks)/[\w/.*-]+|test_\w+\.py)`")
LINK = re.compile(r"\]\((?!\w+:)([^)#\s]*)(?:#([^)\s]*))?\)")


def headings(page: Path) -> set[str]:
    """As GitHub names them in an address."""
    text = re.sub(r"^```.*?^```", "", page.read_text(), flags=re.DOTALL | re.MULTILINE)
    plain = [re.sub(r"\]\([^)]*\)", "", line) for line in re.findall(r"^#+ (.*)$", text, re.MULTILINE)]
    return {re.sub(r"[^\w\- ]", "", line.lower()).replace(" ", "-") for line in plain}


def missing(page: Path) -> list[str]:
    found = []
    for target, heading in LINK.findall(CODE.sub("", page.read_text())):
        there = page.parent / target if target else page
        if not there.exists() or (heading and heading not in headings(there)):
            found.append(f"{target}#{heading}")
    return found


@pytest.mark.parametrize("name", PAGES)
def test_links_lead_somewhere(name: str):
    assert not missing(ROOT / name)


def gone(page: Path) -> list[str]:
    """Files of ours that the page names and that are not there."""
    text = page.read_text()
    return [
        name
        for name in FILE.findall(text)
        if f"<!-- file: {name} -->" not in text  # the reader writes those
        if not any(ROOT.glob(name) if "/" in name else (ROOT / "tests").rglob(name))
    ]


@pytest.mark.parametrize("name", [name for name in PAGES if name != "CHANGELOG.md"])
def test_files_that_a_page_names_are_there(name: str):
    assert not gone(ROOT / name)


def test_the_index_lists_no_page_twice():
    listed = re.findall(r"^\| \[[^]]+\]\((\S+\.md)\) \|", (ROOT / "docs" / "index.md").read_text(), re.MULTILINE)
    assert listed
    assert sorted(listed) == sorted(set(listed))


def rows(text: str) -> list[list[str]]:
    """The cells of all tables, without their heads."""
    bodies = re.findall(r"^\|---.*\n((?:\|.*\n)+)", text, re.MULTILINE)
    return [[cell.strip() for cell in line.split("|")[1:-1]] for body in bodies for line in body.splitlines()]


def test_each_promise_has_its_tests_in_the_internals():
    text = (ROOT / "docs" / "internals" / "testing.md").read_text().partition("## The tests behind")[2]
    tested = rows(text)
    no_promises = {"guarantees", "idempotency", "at-most-once", "inherent-limits"}
    sections = headings(ROOT / "docs" / "guarantees.md") - no_promises
    assert {heading for target, heading in LINK.findall(text) if target == "../guarantees.md" and heading} == sections
    checks = (ROOT / "SECURITY.md").read_text().partition("## What callboard checks")[2]
    numbers = {row[0] for row in tested if re.fullmatch(r"S\d+", row[0])}
    assert len(numbers) == len(re.findall(r"^\*\*", checks, re.MULTILINE))
    assert [row for row in tested if not FILE.search(row[-1])] == []


def test_a_file_that_is_gone_is_found(tmp_path: Path):
    page = tmp_path / "page.md"
    page.write_text(
        "`core/storage/placement.py` `core/luck.py` `test_docs_links.py` `test_luck.py` `myapp/core/luck.py`\n"
    )
    assert gone(page) == ["core/luck.py", "test_luck.py"]


def test_a_link_to_nothing_is_found(tmp_path: Path):
    (tmp_path / "there.md").write_text("# A job's `life`\n")
    page = tmp_path / "page.md"
    page.write_text("[a](there.md) [b](there.md#a-jobs-life) [c](there.md#death)\n[d](gone.md) [e](https://x.org)\n")
    assert missing(page) == ["there.md#death", "gone.md#"]
