"""Escaping of queue names. Brokers allow any, but callboard's appear in flags and URLs, so they are restricted."""

from __future__ import annotations

import sys

from callboard.core.celery_broker.names import escape, unescape


def ours(name: str) -> str:
    """Escape each byte that a queue name can't contain: `High Priority` becomes `High_+20Priority`."""
    return escape(name, sys.maxsize)


def theirs(name: str) -> str:
    """Unescape a queue name to the project's own."""
    return unescape(name)
