"""The refusal of a step that writes within a Django transaction which the job has opened around it.

A later error, sleep or crash would roll its rows back, and the replay would skip the step.
"""

from __future__ import annotations

from contextlib import ExitStack, nullcontext
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.executors.runs.django_db import configured_database

if TYPE_CHECKING:
    from collections.abc import Callable
    from contextlib import AbstractContextManager

    from callboard.backends.durable.run_state import DurableCall

_WRITES: Final = ("INSERT", "UPDATE", "DELETE", "MERGE", "REPLACE")
_UNGUARDED: Final = nullcontext()


def refusing_outer_writes(call: DurableCall) -> AbstractContextManager[object]:
    """Return a context for the step's function, which refuses the job before such a write."""
    if (database := configured_database()) is None:
        return _UNGUARDED
    guards = ExitStack()
    for connection in database.connections.all(initialized_only=True):
        # Like `atomic(durable=True)`, this overlooks the blocks of a test case.
        if any(not block._from_testcase for block in connection.atomic_blocks):  # noqa: SLF001
            guards.enter_context(connection.execute_wrapper(partial(_execute_unless_write, call)))
    return guards


def _execute_unless_write(call: DurableCall, execute: Callable[..., Any], sql: object, *arguments: object) -> Any:
    if str(sql).lstrip().upper().startswith(_WRITES):
        call.state.refuse(
            f"step {call.name!r} writes within an atomic() block around it, and would stay done after a rollback: "
            "move atomic() into the step's function"
        )
    return execute(sql, *arguments)
