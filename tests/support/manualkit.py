"""Reading the examples of the manual's pages."""

from __future__ import annotations

import re
from typing import NamedTuple

import pytest
from kit import ROOT

MANUAL = ROOT / "docs"
CONFIGURATION = {"sql", "text", "toml"}
BLOCK = re.compile(r"(?:<!-- (?P<mark>[^\n]*) -->\n)?^```(?P<kind>\w*)\n(?P<text>.*?)^```$", re.DOTALL | re.MULTILINE)


class Page(NamedTuple):
    """A page's code."""

    files: dict[str, str]
    script: str
    background: list[str]
    commands: list[str]


def examples(file: str) -> dict[str, str]:
    """Return the parts of a page by name: `page.md`, and `page.md:NAME` from each `<!-- example: NAME -->` on.

    The code of each part runs by itself.
    """
    first, *rest = re.split(r"(?m)^<!-- example: (\S+) -->$", (MANUAL / file).read_text(encoding="utf-8"))
    return {file: first} | {f"{file}:{name}": text for name, text in zip(rest[::2], rest[1::2], strict=True)}


def text_of(name: str) -> str:
    """Return a part of a page or, for `page.md#Its heading`, one section."""
    part, _, heading = name.partition("#")
    text = examples(part.partition(":")[0])[part]
    return text.split(f"\n## {heading}\n")[1].partition("\n## ")[0] if heading else text


def read(name: str, *continued: str) -> Page:
    """Return the code of a page, and of those that go on from it."""
    page = Page({}, "", [], [])
    script = ""
    for block in BLOCK.finditer("".join(map(text_of, (name, *continued)))):
        mark, kind, text = block["mark"] or "", block["kind"], block["text"]
        commands = [line[2:] for line in text.splitlines() if line.startswith("$ ")]
        nodes = [command for command in commands if command.startswith("callboard node --app")]
        if mark.startswith("file: "):
            page.files[mark.removeprefix("file: ")] = text
        elif kind == "python":
            script += text + "\n"
        elif kind == "console":
            page.background.extend(nodes)
            page.commands.extend(command for command in commands if command not in nodes)
        elif kind in CONFIGURATION:
            assert not commands, f"{name} has commands that nobody runs: {commands}"
        else:
            pytest.fail(f"{name} has a block of an unknown kind: {mark!r} {kind!r}")
    return page._replace(script=script)
