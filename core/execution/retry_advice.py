"""The retry advice in a model provider's error: not before some time, or never.

The advice is an attribute of the error, which so keeps its class for the job's `except`.
"""

from __future__ import annotations

import math
from contextlib import suppress
from datetime import UTC
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

NEVER: Final = math.inf
_DELAY_MAX_S: Final = 86_400.0
_ATTRIBUTE: Final = "_callboard_retry_delay_s"
_ACCOUNT_STATUSES: Final = frozenset({401, 402, 403})
"""The key is refused, or its quota is used up. A new key or a payment may come before the next attempt."""
_PERMANENT_STATUSES: Final = frozenset(range(400, 500)) - {408, 409, 423, 424, 425, 429, 498, 499} - _ACCOUNT_STATUSES


def attach_advice(error: BaseException, now_s: float) -> None:
    """Mark the error of a provider's client with what its status and headers say. `now_s` is the Unix time."""
    found: Any = getattr(error, "headers", None) or getattr(getattr(error, "response", None), "headers", None)
    headers: Mapping[str, str] = found if hasattr(found, "get") else {}
    status, should_retry = getattr(error, "status_code", None), headers.get("x-should-retry")
    if delay_s := _retry_after_s(headers, now_s) or _seconds(getattr(error, "retry_after", None)):
        vars(error)[_ATTRIBUTE] = delay_s
    elif should_retry != "true" and _is_permanent(status, _code_of(error)):
        vars(error)[_ATTRIBUTE] = NEVER


def _is_permanent(status: object, code: object) -> bool:
    return code == "context_length_exceeded" or (status in _PERMANENT_STATUSES and code != "insufficient_quota")


def _code_of(error: BaseException) -> object:
    return getattr(error, "provider_error_code", None) or getattr(error, "code", None)


def advised_delay_s(errors: Iterable[BaseException]) -> float:
    """Return the longest delay that these errors ask for, or 0. It is NEVER only if none of them may pass."""
    delays = [found if isinstance(found := vars(one).get(_ATTRIBUTE), float) else 0.0 for one in errors]
    return max((delay_s for delay_s in delays if delay_s != NEVER), default=NEVER)


def _retry_after_s(headers: Mapping[str, str], now_s: float) -> float:
    value = headers.get("retry-after")
    if (until_s := _date_s(value)) is not None:  # by the server's own clock, if it gives that
        return _seconds(until_s - (_date_s(headers.get("date")) or now_s))
    return _seconds(headers.get("retry-after-ms"), 1000) or _seconds(value)


def _seconds(value: Any, per_second: int = 1) -> float:
    with suppress(TypeError, ValueError):  # a malformed header is no advice
        if (seconds := float(value) / per_second) > 0:
            return min(seconds, _DELAY_MAX_S)
    return 0.0


def _date_s(value: str | None) -> float | None:
    from email.utils import parsedate_to_datetime  # noqa: PLC0415 - slow to import, and few jobs need it

    with suppress(ValueError, OverflowError):
        moment = parsedate_to_datetime(value or "")
        return moment.replace(tzinfo=moment.tzinfo or UTC).timestamp()
    return None
