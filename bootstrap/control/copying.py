"""The implementation of `callboard copy`: opening both stores."""

from __future__ import annotations

from contextlib import closing, suppress
from typing import TYPE_CHECKING

from callboard.backends.clock import SystemClock
from callboard.backends.store.migration.copy_sql import CopiedSql
from callboard.backends.store.migration.copying import copy_store, refuse_running
from callboard.backends.store.refusals import HalfCopied
from callboard.config.addresses import mask_url, service_of
from callboard.config.password_function import find_password_function
from callboard.config.stores import open_store, tables_of
from callboard.control.migration import open_link
from callboard.core.errors import StoreUnavailable, UsageError

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.backends.store.migration.copying import CopiedStore, Summary
    from callboard.backends.store.migration.run import Bar


def copy_between(source_url: str, target_url: str, report: Callable[[str], None], bar: Bar) -> Summary:
    """Copy a store to an empty one, which is created if needed.

    Raises:
        Conflict: A node is running, the target is used, or the source changed meanwhile.
        StoreError: A store can't be read or written.
        UsageError: An address is not that of a persistent store.
    """
    if "memory" in {service_of(source_url, "store"), service_of(target_url, "store")}:
        raise UsageError("a memory store lives within one process and no command can reach it; use sqlite:///FILE")
    if tables_of(source_url) == "none":
        raise StoreUnavailable(f"job store {mask_url(source_url)}: it does not exist; check the address")
    with closing(_open(source_url)) as source:
        if source.head().half_copied:
            raise HalfCopied.at(source.name)
        refuse_running(source, report)
        with suppress(HalfCopied):  # the copy starts over
            open_store(target_url, SystemClock()).close()  # creates it, and checks its server as a node would
        with closing(_open(target_url)) as target:
            if not target.head().half_copied:
                refuse_running(target, report)
            return copy_store(source, target, bar)


def _open(url: str) -> CopiedStore:
    if service_of(url, "store") != "redis":
        return CopiedSql(open_link(url))
    from callboard.backends.store.migration.copy_redis import CopiedRedis  # noqa: PLC0415 - needs its driver

    find_password_function(url)
    return CopiedRedis(url)
