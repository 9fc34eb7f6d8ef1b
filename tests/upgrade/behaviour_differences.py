"""The differences between two versions' records, and those of them that `intended_differences.txt` allows."""

from __future__ import annotations

import re
from typing import NamedTuple

from old_version import HERE

FILE = HERE / "intended_differences.txt"


class Intended(NamedTuple):
    """A line of the file. Only `rows` is a regular expression."""

    rows: str
    old: str
    new: str
    changelog: str

    def names(self, row: str) -> bool:
        return re.fullmatch(self.rows, row) is not None


def parse(text: str) -> list[Intended]:
    lines = [line for line in text.splitlines() if line.strip() and not line.startswith("#")]
    return [Intended(*map(str.strip, line.split(" | ", 3))) for line in lines]


def unannounced(intended: list[Intended], changelog: str) -> list[Intended]:
    """Return the lines whose words do not begin exactly one entry of the newest version in the changelog."""
    entries = [entry.replace("**", "") for entry in re.findall(r"^- (.*)", changelog.split("\n## ")[1], re.MULTILINE)]
    return [line for line in intended if sum(entry.startswith(line.changelog) for entry in entries) != 1]


def complaints(old: dict[str, str], new: dict[str, str], intended: list[Intended]) -> list[str]:
    """Return a text for each row that differs without a line, does not differ in spite of one, or differs otherwise."""
    found = []
    for row, record in new.items():
        lines = [line for line in intended if line.names(row)]
        if record == old[row]:
            found += [f"{row} does not differ, so take it out of {FILE.name}: {line.changelog}" for line in lines]
        elif not lines or any((line.old, line.new) != (old[row], record) for line in lines):
            expected = "".join(f"\n    intended: {line.old} | {line.new}" for line in lines)
            found.append(f"{row}\n    old: {old[row]}\n    new: {record}{expected}")
    return found


INTENDED = parse(FILE.read_text())
