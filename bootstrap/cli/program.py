"""The program that users type to run a command, for hints. A Django project has its own, which knows its store."""

from __future__ import annotations

import re
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Generator, Iterable

_BEFORE_COMMAND: Final = r"(?:[`(]|[:;] +|\b(?:see|with|run|use|or) )"
"""What precedes a command in a hint, unlike in "a callboard job"."""
_replacements: Final[list[tuple[re.Pattern[str], str]]] = []


@contextmanager
def hints_with(program: str, commands: Iterable[str]) -> Generator[None]:
    """Within the block, let hints at these commands begin with `program` in place of `callboard`."""
    _replacements.append((re.compile(rf"({_BEFORE_COMMAND})callboard(?= (?:{'|'.join(commands)}|--help)\b)"), program))
    try:
        yield
    finally:
        _replacements.pop()


def as_typed(text: str) -> str:
    """Return a message whose commands can be typed as they stand."""
    if not _replacements:
        return text
    command, program = _replacements[-1]
    return command.sub(lambda found: found[1] + program, text)
