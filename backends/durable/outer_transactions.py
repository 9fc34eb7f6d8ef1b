"""The refusal of a step that writes within a Django transaction which the job has opened around it.

A later error, sleep or crash would roll its rows back, and the replay would skip the step.
"""

from __future__ import annotations

from contextlib import ExitStack, contextmanager, nullcontext
from contextvars import ContextVar
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.executors.runs.django_db import configured_database

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Mapping
    from contextlib import AbstractContextManager

    from callboard.backends.durable.run_state import DurableCall

_WRITES: Final = ("INSERT", "UPDATE", "DELETE", "MERGE", "REPLACE")
_UNGUARDED: Final = nullcontext()
_callers_blocks: Final[ContextVar[Mapping[object, int]]] = ContextVar("callers_blocks")
"""How many blocks each connection had open when the job began."""


@contextmanager
def overlooking_open_blocks() -> Generator[None]:
    """Run a test's job within its caller's blocks, such as a view's. On a node, these would not be around it."""
    database = configured_database()
    connections = () if database is None else database.connections.all(initialized_only=True)
    mark = _callers_blocks.set({connection: len(connection.atomic_blocks) for connection in connections})
    try:
        yield
    finally:
        _callers_blocks.reset(mark)


def refusing_outer_writes(call: DurableCall) -> AbstractContextManager[object]:
    """Return a context for the step's function, which refuses the job before such a write."""
    if (database := configured_database()) is None:
        return _UNGUARDED
    guards = ExitStack()
    for connection in database.connections.all(initialized_only=True):
        blocks = connection.atomic_blocks[_callers_blocks.get({}).get(connection, 0) :]
        # Like `atomic(durable=True)`, this overlooks the blocks of a test case.
        if any(not block._from_testcase for block in blocks):  # noqa: SLF001
            guards.enter_context(connection.execute_wrapper(partial(_execute_unless_write, call)))
    return guards


def _execute_unless_write(call: DurableCall, execute: Callable[..., Any], sql: object, *arguments: object) -> Any:
    if str(sql).lstrip().upper().startswith(_WRITES):
        call.state.refuse(
            f"step {call.name!r} writes within an atomic() block around it, and would stay done after a rollback: "
            "move atomic() into the step's function"
        )
    return execute(sql, *arguments)
