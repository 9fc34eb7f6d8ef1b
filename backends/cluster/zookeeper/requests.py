"""ZooKeeper requests, each a function that starts an asynchronous call on kazoo's client."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from kazoo.exceptions import (  # type: ignore[import-untyped]  # kazoo has no types
    BadVersionError,
    NodeExistsError,
    NoNodeError,
    NotEmptyError,
    RolledBackError,
    RuntimeInconsistency,
)

from callboard.core.errors import ClusterReset

__all__ = [
    "ANSWERS",
    "NoNodeError",
    "NodeExistsError",
    "NotEmptyError",
    "Request",
    "add",
    "change",
    "check",
    "children",
    "create",
    "delete",
    "emptied",
    "exists",
    "failure",
    "get",
    "sync",
]

type Request = Callable[[Any], Any]
"""A function that calls kazoo's client and returns its async result."""
type Watch = Callable[[object], None]

ANSWERS: tuple[type[Exception], ...] = (
    NoNodeError,
    NodeExistsError,
    BadVersionError,
    NotEmptyError,
    RolledBackError,
    RuntimeInconsistency,
)
"""Errors that concern znodes rather than the connection."""


def sync(path: str) -> Request:
    """Have the server catch up with the ensemble's leader before it answers what follows."""
    return lambda client: client.sync_async(path)


def get(path: str) -> Request:
    """Read a znode's data and stat."""
    return lambda client: client.get_async(path)


def exists(path: str) -> Request:
    """Read a znode's stat, or None."""
    return lambda client: client.exists_async(path)


def children(path: str, watch: Watch | None = None) -> Request:
    """Read a znode's children and stat. `watch` is called once when a child is added or removed."""
    return lambda client: client.get_children_async(path, watch=watch, include_data=True)


def create(path: str) -> Request:
    """Create an empty persistent znode."""
    return lambda client: client.create_async(path)


def add(path: str, data: bytes) -> Request:
    """Create a persistent sequential znode. The result is its path and stat."""
    return lambda client: client.create_async(path, data, sequence=True, include_data=True)


def delete(*paths: str) -> Request:
    """Delete znodes atomically."""
    return change(lambda transaction: [transaction.delete(path) for path in paths])


def check(path: str) -> Request:
    """Check, through the ensemble's leader, that a znode exists and was never modified."""
    return change(lambda transaction: transaction.check(path, 0))


def change(fill: Callable[[Any], object]) -> Request:
    """Run the operations that `fill` adds as one atomic transaction."""

    def ask(client: Any) -> Any:
        transaction = client.transaction()
        fill(transaction)
        return transaction.commit_async()

    return ask


def failure(answers: Any) -> Exception | None:
    """Return the error that aborted a transaction, or None if it succeeded."""
    if isinstance(answers, Exception):
        return answers
    return next((one for one in answers if isinstance(one, Exception) and not isinstance(one, RolledBackError)), None)


def emptied() -> ClusterReset:
    """Return the error for a cluster that no longer exists."""
    return ClusterReset("the cluster in ZooKeeper was emptied or replaced; start the node again")
