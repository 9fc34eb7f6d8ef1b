"""The checks of the `Limit`s of one app, and the names under which they are stored."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.definitions.argument_keys import DIGEST_DIGITS, split_pattern
from callboard.core.definitions.soft_warnings import warn_or_log
from callboard.core.errors import InvalidJob
from callboard.core.records import KeyLimit
from callboard.core.storage.key_spec import KEY_MAX

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from callboard.core.definitions.definition import JobDefinition
    from callboard.core.definitions.limit import Limit

_PREFIX_MAX: Final = KEY_MAX - DIGEST_DIGITS - 1
"""The characters that remain of a key that is too long."""


def stored_name(pattern: str) -> str:
    """Return a definition's key as operators name it: `account:*` for `account:{account}`."""
    literals, arguments = split_pattern(pattern)
    return f"{literals[0]}*" if arguments else literals[0]


def stored_limits(limits: Sequence[Limit]) -> dict[str, KeyLimit]:
    """Return a job's limits by key or key prefix."""
    return {stored_name(limit.key): _numbers(limit) for limit in limits}


def check_limits(job: JobDefinition, others: Sequence[JobDefinition]) -> None:
    """Check a job's limit keys against each other and those of the app's other jobs.

    Raises:
        InvalidJob: A `Limit` has an unusable placeholder, or a key has two different limits.
    """
    declared = {stored_name(limit.key): (other.name, limit) for other in others for limit in other.limits}
    for limit in job.limits:
        _check_placeholders(job, limit)
        name = stored_name(limit.key)
        first_job, first = declared.setdefault(name, (job.name, limit))
        if _numbers(first) != _numbers(limit):
            remedy = "different keys" if first.key == limit.key else "different text before the first placeholder"
            raise InvalidJob(
                f"the key {name!r} has two limits: {first} in job {first_job!r}, and {limit} in job {job.name!r}; "
                f"share one Limit, or give them {remedy}"
            )
    for name, (declaring_job, limit) in declared.items():
        if name.endswith("*"):
            for user in [job, *others] if declaring_job == job.name else [job]:
                _warn_if_covered(user, limit, declared)


def _warn_if_covered(job: JobDefinition, limit: Limit, declared: Collection[str]) -> None:
    """Warn of a job's plain keys that get a limit only because they begin like its pattern."""
    pattern = split_pattern(limit.key)[0]
    for key in sorted(set(job.options.limit or ()) - {own.key for own in job.limits}):
        literals = split_pattern(key)[0]
        has_own_limit = literals[0] != pattern[0] and stored_name(key) in declared
        if literals != pattern and literals[0].startswith(pattern[0]) and not has_own_limit:
            warn_or_log(
                f"job {job.name!r}: its key {key!r} begins with {pattern[0]!r}, so {limit} applies to it too; "
                "rename one of the keys",
                stacklevel=2,
            )


def _check_placeholders(job: JobDefinition, limit: Limit) -> None:
    if limit.key not in (job.options.limit or ()):  # its braces were escaped, since they name no argument
        raise InvalidJob(
            f"job {job.name!r}: the braces in Limit({limit.key!r}) must name one of its arguments, {job.signature}"
        )
    literals, arguments = split_pattern(limit.key)
    if arguments and not 0 < len(literals[0]) <= _PREFIX_MAX:
        raise InvalidJob(
            f"job {job.name!r}: Limit({limit.key!r}) needs 1 to {_PREFIX_MAX} characters before its first placeholder, "
            f"by which its keys are told from others, as in '{arguments[0]}:{{{arguments[0]}}}'"
        )


def _numbers(limit: Limit) -> KeyLimit:
    return KeyLimit(limit.running, limit.rate, limit.per_s)
