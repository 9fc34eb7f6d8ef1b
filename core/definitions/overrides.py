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
    emptied_in,
    has_patterns,
    keys_in,
    parse_options,
    without,
)
from callboard.core.errors import InvalidArgument
from callboard.core.storage.key_spec import StoredKey

if TYPE_CHECKING:
    from collections.abc import Collection, Hashable, Mapping

_OF_SINGLE_PUSH: Final = tuple(name for name in PUSH_OPTIONS if not OPTIONS[name].field)
_PLACEHOLDER: Final = re.compile(r"\{([^\W\d]\w*)(?:[.\[!:][^{}\s]*)?\}")


class Overrides(NamedTuple):
    """A job's own options.

    Attributes:
        options: Those that hold wherever the job is pushed.
        single: `id` and `eta` by name, which only a push of the job by itself can take.
        emptied: Those that it removes from its definition.
    """

    options: JobOptions
    single: Mapping[str, Any]
    emptied: frozenset[str]

    @property
    def key(self) -> Hashable:
        """A value that is equal for equal `options` and `emptied`."""
        headers = self.options.headers
        options = self.options if headers is None else (replace(self.options, headers=None), *headers.items())
        return options, self.emptied

    def under(self, push: JobOptions, emptied: Collection[str]) -> JobOptions:
        """Return a push's options over these. Headers are merged by name, since hooks add theirs to the push."""
        merged = push.over(without(self.options, emptied))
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


def refuse_placeholders(options: JobOptions, parameters: Collection[str], what: str, arguments: object = None) -> None:
    """Raise InvalidArgument if a literal key or tag is meant to be filled in.

    That is one with a parameter's name in braces. Jobs that share a unique or serial key by mistake are lost or mix
    their states, so in those any name counts, if the push's `arguments` are known. Text that they contain is data.
    """
    if not has_patterns(options):
        return
    exclusive = () if arguments is None else (options.serial, options.unique and options.unique.key)
    for key in keys_in(options):
        for found in () if type(key) is StoredKey else _PLACEHOLDER.finditer(key):
            if (found[1] in parameters or key in exclusive) and found[0] not in repr(arguments):
                raise InvalidArgument(
                    f"{what} does not fill in {found[0]}, so all such jobs would share {key!r}: write an f-string, "
                    f"f{key!r}, or put the option in the job's definition. If the braces are data, pass that "
                    "through urllib.parse.quote"
                )


def overrides_of(
    given: Mapping[str, Any], what: str, arguments: Collection[str], earlier: Overrides | None = None
) -> Overrides:
    """Validate a job's own options, and put them over `earlier` ones. Raises UnknownOption, InvalidArgument."""
    options = parse_options(given, what=what)
    refuse_placeholders(options, arguments, what)
    emptied = emptied_in(given)
    check_start(given)
    if earlier is not None:
        options = earlier.under(options, emptied)
        given = earlier.with_single(given)
    single = {name: OPTIONS[name].check(given[name]) for name in _OF_SINGLE_PUSH if given.get(name) is not None}
    return Overrides(options, single, emptied)
