"""The rules of `conversion.py` applied to a job's arguments: at a push, and on a node."""

from __future__ import annotations

from functools import cached_property
from typing import TYPE_CHECKING, Any, Final

from callboard.core.codec import FRAME_MAX_BYTES
from callboard.core.definitions.annotations import Annotations, Misfit, is_non_plain
from callboard.core.definitions.conversion import ANY, PLAIN_CLASSES, Rule
from callboard.core.errors import InvalidArgument, Unserialisable
from callboard.core.soft_warnings import log_once

if TYPE_CHECKING:
    from collections.abc import Container, Mapping

    from callboard.core.definitions.calls import Callee

_PLAIN_DEPTH_MAX: Final = 20


class JobAnnotations(Annotations):
    """A job's annotations, with the rule of each parameter."""

    def __init__(self, callee: Callee, *, converts: bool = True) -> None:
        """Without `converts`, the job gets plain data as it was pushed."""
        super().__init__(callee)
        self._converts = converts

    @cached_property
    def rules(self) -> dict[str, Rule]:
        """The rules of the parameters that can be judged, except those in `checked`."""
        names = [name for name in self.types if self._converts and name not in self.checked]
        return {name: rule for name in names if not (rule := Rule(self.types[name])).takes_all}

    @cached_property
    def convertible(self) -> dict[str, Rule]:
        """The rules of the parameters whose type is not plain data."""
        return {name: rule for name, rule in self.rules.items() if is_non_plain(self.types[name])}

    def fit_by_type(self, arguments: Mapping[str, Any]) -> bool:
        """Return True if any arguments of these classes would fit."""
        return all(
            type(value) in self.rules[name].fitting or (value is None and self._is_spared(name, None))
            for name, value in arguments.items()
            if name in self.rules
        )

    def are_plain(self, arguments: Mapping[str, Any]) -> bool:
        """Return True if the arguments surely fit, are of a moderate size, and will decode as they are."""
        room_bytes, rules = FRAME_MAX_BYTES, self.rules
        for name, value in arguments.items():
            room_bytes = rules.get(name, ANY).room_after((value,), room_bytes, _PLAIN_DEPTH_MAX)
        return room_bytes >= 0

    def pushed(self, job: str, arguments: Mapping[str, Any]) -> dict[str, Any]:
        """Return those arguments of a push that had to be converted. Raises InvalidArgument."""
        found: dict[str, Any] = {}
        for name, rule in self.rules.items():
            if name in arguments:
                try:
                    if (value := rule.apply(arguments[name])) is not arguments[name]:
                        found[name] = value
                except RecursionError:
                    continue  # the encoding judges its depth
                except Misfit as error:
                    if not self._is_spared(name, arguments[name]):
                        kind = Unserialisable if isinstance(arguments[name], (set, frozenset)) else InvalidArgument
                        raise kind(error.about(job, name), job=job) from None
        return found

    def stored(self, job: str, arguments: Mapping[str, Any], typed: Container[str]) -> dict[str, Any]:
        """Return the conversions of a stored job's arguments, except of `typed`. It is too late to refuse any."""
        found: dict[str, Any] = {}
        for name, rule in self.convertible.items():
            if name in arguments and name not in typed and not self._is_default(name, arguments[name]):
                try:
                    if (value := _leniently(rule, arguments[name])) is not arguments[name]:
                        found[name] = value
                except RecursionError:
                    continue
                except Misfit:  # its text may name members, which differ from job to job
                    if self._callee.outer is None:
                        log_once(
                            f"job {job!r}: {name} was stored as a {type(arguments[name]).__name__} that can't be "
                            f"converted to {self.kinds[name]}, and arrives unchanged: mend the push or the annotation"
                        )
        return found

    def read(self, name: str, value: Any) -> Any:
        """Convert an argument that was stored for `AS_ANNOTATED`. Raises Misfit."""
        try:
            return (self.rules.get(name) or Rule(self.types[name])).apply(value, text=True)
        except Misfit:
            is_container = type(value) in (list, dict) and type(value).__name__ in self.kinds[name].split("|")
            if is_container and (not self._converts or self._is_spared(name, value)):
                return value
            raise

    def _is_spared(self, name: str, value: object) -> bool:
        """Return True for the parameter's default, and for any value under a decorator, which may replace it."""
        return self._callee.outer is not None or self._is_default(name, value)

    def _is_default(self, name: str, value: object) -> bool:
        default = self._callee.signature.parameters[name].default
        return type(value) is type(default) and isinstance(value, PLAIN_CLASSES) and value == default


def _leniently(rule: Rule, value: Any) -> Any:
    if rule.room_after((value,), FRAME_MAX_BYTES, _PLAIN_DEPTH_MAX) >= 0:
        return value
    try:
        return rule.apply(value)
    except Misfit:
        return rule.apply(value, text=True)
