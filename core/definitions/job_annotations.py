"""The rules of `conversion.py` applied to a job's arguments: at a push, and on a node."""

from __future__ import annotations

from functools import cached_property
from itertools import takewhile
from typing import TYPE_CHECKING, Any, Final

from callboard.core.codec import FRAME_MAX_BYTES
from callboard.core.definitions.annotations import Annotations, Misfit, TextForList, is_non_plain
from callboard.core.definitions.conversion import ANY, PLAIN_CLASSES, TEXT, Rule
from callboard.core.errors import InvalidArgument, Unserialisable
from callboard.core.soft_warnings import log_once

if TYPE_CHECKING:
    from collections.abc import Container, Mapping

    from callboard.core.definitions.calls import Callee

_PLAIN_DEPTH_MAX: Final = 20
_ALIKE_MAX: Final = 256
_NUMBERS: Final = frozenset({type(None), bool, int, float})


class JobAnnotations(Annotations):
    """A job's annotations, with the rule of each parameter."""

    def __init__(self, callee: Callee, *, converts: bool = True) -> None:
        """Without `converts`, the job gets plain data as it was pushed."""
        super().__init__(callee)
        self._converts = converts

    @cached_property
    def rules(self) -> dict[str, Rule]:
        """The rules of the parameters that can be judged, except those that `checked` judges alone."""
        found = {name: Rule(annotation) for name, annotation in self.types.items() if self._converts}
        return {
            name: rule
            for name, rule in found.items()
            if not rule.takes_all and (rule.literals or name not in self.checked)
        }

    @cached_property
    def convertible(self) -> dict[str, Rule]:
        """The rules of the parameters whose type is not plain data."""
        return {name: rule for name, rule in self.rules.items() if is_non_plain(self.types[name])}

    def remember(self, arguments: Mapping[str, Any]) -> None:
        """Add valid scalars to `alike`, unless others of their classes need a closer look."""
        if len(self.alike) >= _ALIKE_MAX:
            return
        found: list[tuple[str, frozenset[object]]] = []
        for name, value in arguments.items():
            rule = self.rules.get(name)
            if rule is None or type(value) in rule.fitting or (value is None and self._is_spared(name, None)):
                continue
            if not (allowed := frozenset(one for one in rule.literals if type(one) is type(value))):
                return
            found.append((name, allowed))
        self.alike[*arguments, *map(type, arguments.values())] = tuple(found)

    def are_plain(self, arguments: Mapping[str, Any]) -> bool:
        """Return True if the arguments surely fit, are of a moderate size, and will decode as they are."""
        room_bytes, rules = FRAME_MAX_BYTES, self.rules
        for name, value in arguments.items():
            if name in rules or type(value) not in _NUMBERS:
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
                    if not self._is_spared(name, arguments[name]) or self._is_split(name, arguments, error):
                        kind = Unserialisable if isinstance(arguments[name], (set, frozenset)) else InvalidArgument
                        raise kind(error.about(job, name), job=job) from None
        return found

    def stored(self, job: str, arguments: Mapping[str, Any], typed: Container[str]) -> dict[str, Any]:
        """Return the conversions of a stored job's arguments, except of `typed`. It is too late to refuse any."""
        found: dict[str, Any] = {}
        for name, rule in self.convertible.items():
            if name in arguments and name not in typed and not self.is_default(name, arguments[name]):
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
            return (self.rules.get(name) or Rule(self.types[name])).apply(value, TEXT)
        except Misfit:
            is_of_kind = type(value).__name__ in self.kinds[name].split("|")
            if is_of_kind and (not self._converts or self._is_spared(name, value)):
                return value
            raise

    def check_results(self, job: str, arguments: Mapping[str, Any]) -> None:
        """Raise InvalidArgument if a step's result is text in place of a list. Other misfits arrive, as in a call."""
        for name, value in arguments.items():
            try:
                self.rules.get(name, ANY).apply(value)
            except TextForList as error:
                if not self.is_default(name, value):
                    raise InvalidArgument(f"{error.about(job, name)}: it is a step's result", job=job) from None
            except Misfit, RecursionError:
                continue

    def _is_split(self, name: str, arguments: Mapping[str, Any], error: Misfit) -> bool:
        """Return True for text in place of a list under a decorator, unless it may be meant for another parameter.

        That is so if the decorator takes an argument, or if the call leaves room for one that the decorator supplies.
        """
        outer, parameters = self._callee.outer, self._callee.signature.parameters
        if outer is None or not isinstance(error, TextForList) or self.is_default(name, arguments[name]):
            return False
        if any(one.kind in (one.POSITIONAL_ONLY, one.POSITIONAL_OR_KEYWORD) for one in outer.parameters.values()):
            return False
        free = [one for one in parameters.values() if one.name not in arguments and one.kind <= one.VAR_POSITIONAL]
        earlier = takewhile(lambda one: one != name, arguments)
        has_list = any(isinstance(arguments[one], (list, tuple, set, frozenset)) for one in earlier)
        return not any(has_list or (one.default is one.empty and one.kind < one.VAR_POSITIONAL) for one in free)

    def _is_spared(self, name: str, value: object) -> bool:
        """Return True for the parameter's default, and for any value under a decorator, which may replace it."""
        return self._callee.outer is not None or self.is_default(name, value)

    def is_default(self, name: str, value: object) -> bool:
        """Return True for plain data that equals the parameter's default."""
        default = self._callee.signature.parameters[name].default
        return type(value) is type(default) and isinstance(value, PLAIN_CLASSES) and value == default


def _leniently(rule: Rule, value: Any) -> Any:
    if rule.room_after((value,), FRAME_MAX_BYTES, _PLAIN_DEPTH_MAX) >= 0:
        return value
    try:
        return rule.apply(value)
    except Misfit:
        return rule.apply(value, TEXT)
