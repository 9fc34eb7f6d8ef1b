"""The pieces of a stream as text for people, on the command line and on the board."""

from __future__ import annotations

from typing import Any


def running_text(value: Any) -> str | None:
    """Return the text of a piece that continues the one before: a string, or an agent's `{"text": ...}`."""
    text = value.get("text") if isinstance(value, dict) and len(value) == 1 else value
    return text if isinstance(text, str) else None
