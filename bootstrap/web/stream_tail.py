"""The end of a job's stream, for its page. A refresh reads only what is new."""

from __future__ import annotations

import threading
from collections import deque
from itertools import groupby
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.durable.streams import Cursor
from callboard.core.errors import CodecError, StreamReset
from callboard.core.kv.kinds import DATA
from callboard.core.kv.values import ByIds
from callboard.core.text.printable import printable, printable_lines, running_text, truncated
from callboard.web.job_texts import value_text

if TYPE_CHECKING:
    from callboard.core.durable.streams import Piece
    from callboard.core.ports import JobStore
    from callboard.reads.masks import Masks

TEXT_MAX: Final = 20_000
"""Characters on the page."""
_VALUE_MAX: Final = 2_000
_READS_MAX: Final = 8
"""Reads of the store for one view."""


class Shown(NamedTuple):
    """Each step's name with its text, and a sentence about what is missing."""

    blocks: list[tuple[str, str]]
    remark: str


class _Part(NamedTuple):
    step: str | None
    text: str
    is_line: bool


class StreamTail:
    """The end of one job's stream."""

    def __init__(self, job_id: str) -> None:
        self._lock = threading.Lock()
        self._job_id = job_id
        self._reset()

    def _reset(self) -> None:
        self._cursor = Cursor(self._job_id)
        self._parts = deque[_Part]()
        self._length = 0
        self._is_cut = False

    def read(self, store: JobStore, masks: Masks) -> Shown:
        """Return the end of the stream, without secrets and rolled-back pieces. Raises as the store does."""
        with self._lock:
            for _ in range(_READS_MAX):
                (entries,) = store.read_entries([ByIds(DATA, self._cursor.entry_ids())]).entries
                try:
                    for piece in self._cursor.advance({entry.id: entry.data for entry in entries}):
                        self._add(piece, masks)
                except StreamReset:
                    self._reset()
                    continue
                except CodecError as error:
                    self._reset()
                    return Shown([], f"It can't be shown: {error.message}.")
                if not self._cursor.is_behind:
                    return self._shown(
                        "Only its end is shown; callboard stream prints all of it." if self._is_cut else ""
                    )
            return self._shown("It is long, and still being read.")

    def _add(self, piece: Piece, masks: Masks) -> None:
        if piece.rollback:
            self._parts = deque(part for part in self._parts if part.step != piece.step)
            self._length = sum(len(part.text) for part in self._parts)
            return
        value = masks.value(piece.value)
        text = running_text(value)
        if is_line := text is None:
            text = value_text(value, _VALUE_MAX + 1)
            text = truncated(text, _VALUE_MAX)
        if text:
            self._parts.append(_Part(piece.step, text, is_line))
            self._length += len(text)
        while self._parts and self._length - len(self._parts[0].text) >= TEXT_MAX:
            self._length -= len(self._parts.popleft().text)
            self._is_cut = True

    def _shown(self, remark: str) -> Shown:
        steps: dict[str | None, list[_Part]] = {}  # or concurrent steps would interleave word by word
        for part in self._parts:
            steps.setdefault(part.step, []).append(part)
        return Shown(
            [(printable(step or ""), printable_lines(_joined(parts))) for step, parts in steps.items()], remark
        )


def _joined(parts: list[_Part]) -> str:
    return "\n".join(
        ("\n" if is_line else "").join(part.text for part in run)
        for is_line, run in groupby(parts, lambda part: part.is_line)
    )
