"""Django's database connections around each job: treated as Django does it around a request."""

from __future__ import annotations

import sys
from contextlib import asynccontextmanager, contextmanager, suppress
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

from callboard.core.registry import registry

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Callable, Generator

    from callboard.core.context import JobContext


_CHECKS_SINCE: Final = 140_000
"""The first PostgreSQL version with client_connection_check_interval."""
_CHECK_EVERY: Final = "2s"


def uses_django() -> bool:
    """Return True if the app has loaded Django's database layer."""
    return "django.db" in sys.modules


@contextmanager
def django_connections(_job: object) -> Generator[None]:
    """Close this thread's connections that are broken or older than CONN_MAX_AGE, before and after a job."""
    _begin_request()
    try:
        yield
    finally:
        _end_request()


@asynccontextmanager
async def django_async_connections(_job: object) -> AsyncGenerator[None]:
    """Close stale connections for an async job. They belong to the thread in which Django runs blocking code."""
    from asgiref.sync import sync_to_async  # noqa: PLC0415 - it comes with Django, which the app has loaded

    await sync_to_async(_begin_request)()
    try:
        yield
    finally:
        await sync_to_async(_end_request)()


async def in_database_thread(function: Callable[[], Any]) -> Any:
    """Call a blocking function beside the event loop. With Django, that is the thread that has its connections."""
    if uses_django():
        from asgiref.sync import sync_to_async  # noqa: PLC0415 - as above

        return await sync_to_async(function)()
    from asyncio import to_thread  # noqa: PLC0415 - already loaded by the caller

    return await to_thread(function)


def django_hook(job: JobContext) -> Any:
    """Return the sync or async connection hook that fits the job, for a worker process with one shared event loop."""
    definition = registry.find(job.name)
    return (django_async_connections if definition and definition.is_async else django_connections)(job)


def watch_connections() -> None:
    """Have PostgreSQL notice when this process is killed: it would go on with its statement, and keep the locks."""
    import_module("django.db.backends.signals").connection_created.connect(_notice_death, weak=False)


def _notice_death(connection: Any, **_: object) -> None:
    """Enable the server's client check, unless the project sets its own interval or the server's OS lacks it."""
    if connection.vendor != "postgresql" or connection.pg_version < _CHECKS_SINCE:
        return
    with suppress(sys.modules["django.db"].DatabaseError), connection.cursor() as cursor:
        cursor.execute(
            "SELECT set_config(name, %s, false) FROM pg_settings WHERE name = %s AND setting = '0'",
            [_CHECK_EVERY, "client_connection_check_interval"],
        )


def _begin_request() -> None:
    database = configured_database()
    if database is not None:
        database.reset_queries()
        database.close_old_connections()


def _end_request() -> None:
    database = configured_database()
    if database is None:
        return
    database.close_old_connections()
    for connection in database.connections.all(initialized_only=True):
        if connection.in_atomic_block:  # left open, so closed just now, and Django would use it no more
            connection.close()
            connection.connection, connection.in_atomic_block = None, False


def configured_database() -> Any:
    """Return `django.db`, or None until the settings are configured."""
    configured = uses_django() and sys.modules["django.conf"].settings.configured
    return sys.modules["django.db"] if configured else None
