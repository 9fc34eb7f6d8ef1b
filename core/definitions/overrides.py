"""The options of one job, from its constructor or `using`. They rank between its definition and a push."""

from __future__ import annotations

import re
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.definitions.options import (
    OPTIONS,
    PUSH_OPTIONS,
    JobOptions,
    check_start,
    has_patterns,
    keys_in,
    parse_options,
)
from callboard.core.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Collection, Hashable, Mapping

_OF_SINGLE_PUSH: Final = tuple(name for name in PUSH_OPTIONS if not OPTIONS[name].field)


class Overrides(NamedTuple):
    """A job's own options.

    Attributes:
        options: Those that hold wherever the job is pushed.
        single: `id` and `eta` by name, which only a push of the job by itself can take.
    """

    options: JobOptions
    single: Mapping[str, Any]

    @property
    def key(self) -> Hashable:
        """A value that is equal for equal `options`."""
        headers = self.options.headers
        return self.options if headers is None else (replace(self.options, headers=None), *headers.items())

    def under(self, push: JobOptions) -> JobOptions:
        """Return a push's options over these. Headers are merged by name, since hooks add theirs to the push."""
        merged = push.over(self.options)
        if push.headers and self.options.headers:
            return parse_options({"headers": self.options.headers | push.headers}).over(merged)
        return merged

    def with_single(self, push: Mapping[str, Any]) -> dict[str, Any]:
        """Return a push's options with the job's id and eta, unless the push has its own."""
        has_start = push.get("delay") is not None or push.get("eta") is not None
        own = {name: value for name, value in self.single.items() if name == "id" or not has_start}
        return {**push, **{name: value for name, value in own.items() if push.get(name) is None}}

    def refuse_single(self, job: str, where: str) -> None:
        """Raise InvalidArgument if the job has an id or an eta."""
        for name in self.single:
            remedy = "leave it out (push_many takes ids=[...])" if name == "id" else "give it delay="
            raise InvalidArgument(
                f"job {job!r} has {name}=, which does not work {where}: {remedy}, or push the job by itself", job=job
            )


def _refuse_placeholders(options: JobOptions, arguments: Collection[str], what: str) -> None:
    """Raise InvalidArgument if a literal key or tag has the name of one of the job's arguments in braces."""
    for key in keys_in(options):
        for name in arguments:
            if re.search(rf"\{{{name}\b", key):
                raise InvalidArgument(
                    f"{what} does not fill in the argument {name}, so all such jobs would share {key!r}: "
                    f"write an f-string, f{key!r}, or put the option in the job's definition"
                )


def overrides_of(
    given: Mapping[str, Any], what: str, arguments: Collection[str], earlier: Overrides | None = None
) -> Overrides:
    """Validate a job's own options, and put them over `earlier` ones. Raises UnknownOption, InvalidArgument."""
    options = parse_options(given, what=what)
    if has_patterns(options):
        _refuse_placeholders(options, arguments, what)
    check_start(given)
    if earlier is not None:
        options = earlier.under(options)
        given = earlier.with_single(given)
    single = {name: OPTIONS[name].check(given[name]) for name in _OF_SINGLE_PUSH if given.get(name) is not None}
    return Overrides(options, single)
