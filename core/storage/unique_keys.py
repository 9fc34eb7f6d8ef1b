"""Unique keys as they are stored. A key belongs to its job's name, so it is stored with a digest of that.

A bare key has no such suffix: it is shared, or was stored without one. Its holder stands in only for pushes
of its own job, and for those that give the bare key too. A renamed job also finds its key under its aliases.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.records import NewJob

_SUFFIX: Final = re.compile(r" ~job [0-9a-f]{24}\Z")


def own_key(key: str, job_name: str) -> str:
    """Return the key as it is stored for a job. All versions of the job share it."""
    return key + suffix_of(_without_version(job_name))


@lru_cache(maxsize=4_096)
def suffix_of(owner: str) -> str:
    """Return the text that marks a key as this owner's."""
    from hashlib import sha256  # noqa: PLC0415 - few jobs have a unique key, and each worker process would load it

    return f" ~job {sha256(owner.encode()).hexdigest()[:24]}"


def bare_key(stored: str) -> str:
    """Return a stored key as its push gave it."""
    return _SUFFIX.sub("", stored)


def former_keys(stored: str | None, aliases: Sequence[str]) -> list[str]:
    """Return the other keys under which the same job may be stored: the bare one, and that of each alias."""
    if stored is None or (bare := bare_key(stored)) == stored:
        return []
    return [bare, *(own_key(bare, alias) for alias in aliases)]


def names_of(name: str, aliases: Sequence[str]) -> list[str]:
    """Return the names under which a job may be stored, without versions."""
    return [_without_version(one) for one in (name, *aliases)]


def is_same_job(name: str, other: str, aliases: Sequence[str] = ()) -> bool:
    """Return whether a stored name, `other`, is that of the job with this name and these aliases, in any version."""
    return _without_version(other) in names_of(name, aliases)


def stands_in(holder_name: str | None, job: NewJob) -> bool:
    """Return whether the holder of a job's former key makes it a duplicate. A pruned holder has no name, and does."""
    return holder_name is None or is_same_job(job.name, holder_name, job.aliases)


def _without_version(name: str) -> str:
    return name.partition("@")[0]
