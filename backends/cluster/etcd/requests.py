"""The parts of etcd's transactions."""

from __future__ import annotations

from typing import Any

from etcd3 import etcdrpc  # type: ignore[import-untyped]  # the package has no types


def end_of(prefix: bytes) -> bytes:
    """Return the range end for all keys with this prefix, which ends with a slash."""
    return prefix[:-1] + bytes([prefix[-1] + 1])


def created(key: bytes, revision: int) -> Any:
    """Require that a key was created at this revision or, for 0, does not exist."""
    return etcdrpc.Compare(
        key=key, target=etcdrpc.Compare.CREATE, result=etcdrpc.Compare.EQUAL, create_revision=revision
    )


def modified(key: bytes, revision: int) -> Any:
    """Require that a key was last written at this revision."""
    return etcdrpc.Compare(key=key, target=etcdrpc.Compare.MOD, result=etcdrpc.Compare.EQUAL, mod_revision=revision)


def has_value(key: bytes, value: bytes) -> Any:
    """Require that a key exists with this value."""
    return etcdrpc.Compare(key=key, target=etcdrpc.Compare.VALUE, result=etcdrpc.Compare.EQUAL, value=value)


def has_lease(key: bytes, lease: int) -> Any:
    """Require that a key is attached to this lease."""
    return etcdrpc.Compare(key=key, target=etcdrpc.Compare.LEASE, result=etcdrpc.Compare.EQUAL, lease=lease)


def get(key: bytes) -> Any:
    """Read a key."""
    return etcdrpc.RequestOp(request_range=etcdrpc.RangeRequest(key=key))


def count(prefix: bytes) -> Any:
    """Count the keys with a prefix."""
    return etcdrpc.RequestOp(request_range=etcdrpc.RangeRequest(key=prefix, range_end=end_of(prefix), count_only=True))


def scan(prefix: bytes, limit: int) -> Any:
    """Read the keys with a prefix, sorted by name."""
    return etcdrpc.RequestOp(request_range=etcdrpc.RangeRequest(key=prefix, range_end=end_of(prefix), limit=limit))


def newest(prefix: bytes) -> Any:
    """Read the last written key with a prefix, without its value, and count all such keys."""
    return etcdrpc.RequestOp(
        request_range=etcdrpc.RangeRequest(
            key=prefix,
            range_end=end_of(prefix),
            limit=1,
            keys_only=True,
            sort_target=etcdrpc.RangeRequest.MOD,
            sort_order=etcdrpc.RangeRequest.DESCEND,
        )
    )


def oldest(prefix: bytes, limit: int, after: int = 0, *, keys_only: bool = False) -> Any:
    """Read the keys with a prefix that were created after a revision, oldest first."""
    return etcdrpc.RequestOp(
        request_range=etcdrpc.RangeRequest(
            key=prefix,
            range_end=end_of(prefix),
            limit=limit,
            keys_only=keys_only,
            min_create_revision=after + 1,
            sort_target=etcdrpc.RangeRequest.CREATE,
            sort_order=etcdrpc.RangeRequest.ASCEND,
        )
    )


def put(key: bytes, value: bytes, lease: int = 0) -> Any:
    """Write a key; the response has its previous value."""
    return etcdrpc.RequestOp(request_put=etcdrpc.PutRequest(key=key, value=value, lease=lease, prev_kv=True))


def delete(key: bytes) -> Any:
    """Delete a key; the response has its previous value."""
    return etcdrpc.RequestOp(request_delete_range=etcdrpc.DeleteRangeRequest(key=key, prev_kv=True))


def watch(key: bytes, *, prefix: bool) -> Any:
    """Watch a key, or all keys with it as a prefix, from now on."""
    end = end_of(key) if prefix else b""
    return etcdrpc.WatchRequest(create_request=etcdrpc.WatchCreateRequest(key=key, range_end=end))
