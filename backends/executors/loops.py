"""Event loops that a job leaves in its thread, where the next one would find them."""

from __future__ import annotations

import sys
from typing import Any

from callboard.backends.executors.imported import imported


def any_left() -> bool:
    """Return True if the calling thread may have loop state to clean up. It is cheap, as it runs after each job."""
    events: Any = sys.modules.get("asyncio.events")
    if events is None:
        return False
    try:
        policy = events._event_loop_policy  # noqa: SLF001 - the public ways make a policy or a loop
        return events._get_running_loop() is not None or (  # noqa: SLF001 - the public ways make a policy or a loop
            policy is not None and (policy._local._loop is not None or policy._local._set_called))  # noqa: SLF001 - the public ways make a policy or a loop
    except AttributeError:  # it is being imported, or the policy is a custom one: do the full check
        return True


def forget_running() -> bool:
    """Clear the calling thread's running loop. Return True if there was one, parts of which may remain.

    Playwright's sync API leaves one, unless it is stopped: in a greenlet, which comes back when Python collects it.
    """
    events = imported("asyncio.events")
    if events is None or events._get_running_loop() is None:  # noqa: SLF001 - the public function raises if no loop runs
        return False
    events._set_running_loop(None)  # noqa: SLF001 - made for those who write loops
    return True


def forget_closed() -> None:
    """Reset a loop that a job closed in this thread, so that asyncio.get_event_loop() acts as in a new thread."""
    events = imported("asyncio.events")
    local = None if events is None else getattr(events._event_loop_policy, "_local", None)  # noqa: SLF001 - see below
    if local is None or (local._loop is None and not getattr(local, "_set_called", False)):  # noqa: SLF001 - see below
        return
    if local._loop is None or local._loop.is_closed():  # noqa: SLF001 - no public API resets this state
        local._loop, local._set_called = None, False  # noqa: SLF001 - as above


def keep_policy(*_: object) -> Any:
    """Return a function that restores the current event loop policy."""
    events: Any = sys.modules["asyncio.events"]
    policy = events._event_loop_policy  # noqa: SLF001 - the public getter creates one, and is deprecated
    return lambda: setattr(events, "_event_loop_policy", policy)
