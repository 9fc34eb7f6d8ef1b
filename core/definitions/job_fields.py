"""The fields of a job's record that follow from its options."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from callboard.core.records import UniqueUntil
from callboard.core.storage.key_spec import KeySpec, merge_costs, pack_key_spec
from callboard.core.storage.retention import stored_ttl_s

if TYPE_CHECKING:
    from callboard.core.definitions.options import JobOptions


def fields_of(options: JobOptions, queue: str, key_owner: str, *, has_failed_hook: bool) -> tuple[Any, ...]:
    """Return the arguments of `NewJob` that follow its body. The options are merged, and have no patterns."""
    unique = options.unique
    return (  # in the order of NewJob's fields: keyword arguments take twice as long
        options.priority or 0,
        options.delay_s or 0.0,
        options.max_attempts,
        options.timeout_s,
        options.backoff,
        None if unique is None else unique.stored_key(key_owner),
        has_failed_hook,
        UniqueUntil.DONE if unique is None else unique.holds,
        None if unique is None else unique.period_s,
        bool(options.at_most_once),
        options.expires_s,
        stored_ttl_s(options.result_ttl_s),
        None
        if options.limit is None and options.tenant is None and options.serial is None
        else pack_key_spec(
            KeySpec(
                queue,
                options.limit or (),
                options.tenant,
                options.priority or 0,
                _may_wait(options),
                options.serial or "",
                "",
                merge_costs(options.costs) if options.costs else (),
                holds=bool(options.holds),
            )
        ),
        False,
        options.eta_ms,
        unique is not None and unique.replace,
        False,
        options.on_duplicate,
        options.aliases or (),
    )


def _may_wait(options: JobOptions) -> bool:
    """Return whether a job may be sent to a node ahead of its key. There it would count as started."""
    if options.serial is not None:
        frees_key = options.unique is not None and options.unique.holds is UniqueUntil.STARTED
        return not (options.at_most_once or frees_key or options.expires_s)
    return bool(options.limit) and not options.at_most_once
