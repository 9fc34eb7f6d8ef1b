"""The built-in job behind `callboard.event`. Every node knows it, and no app defines it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from callboard.core.job import current_job
from callboard.core.registry import registry
from callboard.core.storage.ids import EVENT_NAME

if TYPE_CHECKING:
    from callboard.core.definitions.definition import JobDefinition


def _await_event(
    name: str, timeout: float | None = None, default: Any = None, question: Any = None, details: Any = None
) -> Any:
    """Wait for an event that is sent to the workflow."""
    return current_job().receive(name, timeout, default, question=question, details=details)


def event_job() -> JobDefinition:
    """Return the job's definition, registering it on first use."""
    return registry.find(EVENT_NAME) or registry.add_function(_await_event, EVENT_NAME, None, {})
