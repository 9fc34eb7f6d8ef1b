"""`Limit`: a key's concurrency limit and rate limit, declared in a job's definition."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import KW_ONLY, dataclass
from typing import TYPE_CHECKING, Any, cast

from callboard.core.checks import seconds, text, whole
from callboard.core.errors import InvalidArgument
from callboard.core.storage.key_spec import COST_MAX, KEY_MAX

if TYPE_CHECKING:
    from datetime import timedelta


@dataclass(frozen=True, slots=True)
class Limit:
    """A key with its cluster-wide concurrency limit and rate limit, for `limit=` in a job's definition.

    Each node stores it at its start. An operator's value overrides it until `callboard limit --key KEY --reset`.

    Args:
        key: 1 to 100 printable characters. With a placeholder, as in `account:{account}`, each key that begins with the
            text before the placeholder has this limit separately.
        running: Jobs that may run at once, or their total cost. Defaults to no limit.
        rate: Jobs that may start within `per`, or their total cost. Defaults to no limit.
        per: The rate limit's period, in seconds or as a timedelta. Defaults to one second.

    Raises:
        InvalidArgument: A value has the wrong type or is out of range, or neither `running` nor `rate` is given.

    Example:
        >>> geocoder = callboard.Limit("geocoder", running=20, rate=100, per=60)
        >>> @callboard.job(limit=[geocoder, callboard.Limit("map:{city}", running=2)])
        ... def locate(city: str, street: str) -> None: ...
    """

    key: str
    _: KW_ONLY
    running: int | None = None
    rate: int | None = None
    per: float | timedelta = 1.0

    def __post_init__(self) -> None:
        """Check the values."""
        if "*" in text(self.key, "the key of a Limit", KEY_MAX):
            raise InvalidArgument(
                f"Limit({self.key!r}) must not contain *: name an argument of the job, as in 'account:{{account}}'"
            )
        if self.running is None and self.rate is None:
            raise InvalidArgument(f"Limit({self.key!r}) limits nothing: give running=, rate= or both")
        if isinstance(cast("object", self.rate), (str, float)):
            raise InvalidArgument(f"Limit(rate=...) must be an integer, as in rate=100, per=60, not {self.rate!r}")
        for name, number in (("running", self.running), ("rate", self.rate)):
            if number is not None:
                whole(number, f"Limit({name}=...)", 0, COST_MAX)
        if self.per_s != 1 and self.rate is None:
            raise InvalidArgument(f"Limit({self.key!r}): per= is the period of rate=, so give both")

    @property
    def per_s(self) -> float:
        """The period in seconds."""
        return seconds(self.per, "Limit(per=...)", above_zero=True)


def limits_in(option: Any) -> tuple[Limit, ...]:
    """Return the `Limit`s in a value of `limit=`."""
    several = cast("list[object]", option if isinstance(option, (list, tuple, Mapping)) else [option])
    return tuple(one for one in several if isinstance(one, Limit))


def with_plain_keys(option: Any, *, is_definition: bool) -> object:
    """Return a value of `limit=` with each `Limit` replaced by its key. Raises InvalidArgument outside a definition."""
    if isinstance(option, str) or not (limits := limits_in(option)):
        return option
    if not is_definition:
        raise InvalidArgument(
            f"Limit({limits[0].key!r}) belongs in a job's definition, where nodes find it: declare it in "
            "@job(limit=...) or in the class, and give only its key here"
        )
    if isinstance(option, Limit):
        return option.key
    keys = [one.key if isinstance(one, Limit) else one for one in option]
    if isinstance(option, Mapping):
        return dict(zip(keys, cast("Mapping[object, object]", option).values(), strict=True))
    return keys
