"""The options of a Job instance: keywords of its constructor, and the values that it reads while it runs."""

from __future__ import annotations

import dataclasses
import functools
import inspect
import weakref
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Final, cast

from callboard.core.definitions.options import JOB_OPTIONS, NOT_RESERVED, PUSH_OPTIONS, backoff_of, unknown_option
from callboard.core.definitions.overrides import Overrides, overrides_of
from callboard.core.definitions.signatures import signature_of
from callboard.core.records import Backoff

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

_GIVEN: Final = "_callboard_options"
_OVERRIDES: Final = "_callboard_overrides"
_ATTRIBUTES: Final = tuple(name for name in JOB_OPTIONS if name in PUSH_OPTIONS and name not in NOT_RESERVED)
_INHERITED: Final = object()
_in_force: Final[dict[int, tuple[object, Mapping[str, Any]]]] = {}
"""A weak reference and the options of each running instance, by its identity: programs serialise `vars(self)`."""


def taking_options(cls: type[Any]) -> Callable[..., None]:
    """Return the class's `__init__`, extended by the options whose names it does not take itself."""
    init: Callable[..., None] = cls.__init__
    parameters = signature_of(init).parameters
    if any(one.kind is one.VAR_KEYWORD for one in parameters.values()):
        return init
    fields = [field.name for field in dataclasses.fields(cls)]
    names = frozenset(PUSH_OPTIONS).difference(fields)

    @functools.wraps(init)
    def take_options(self: Any, /, *args: Any, **kwargs: Any) -> None:
        if not names.isdisjoint(kwargs):
            given = {name: kwargs.pop(name) for name in list(kwargs) if name in names}
            earlier = overrides_in(self)  # the caller's, if this is a subclass's call of `super().__init__`
            if earlier is not None:
                given |= {name: value for name, value in vars(self)[_GIVEN].items() if value is not None}
            vars(self)[_OVERRIDES] = overrides_of(given, cls.__name__, fields)
            vars(self)[_GIVEN] = given
        try:
            init(self, *args, **kwargs)
        except TypeError as error:
            unknown = next((name for name in kwargs if name not in parameters), None)
            if unknown is None:
                raise
            hint = unknown_option(cls.__name__, unknown, dict.fromkeys((*fields, *PUSH_OPTIONS))).message
            raise TypeError(f"{error}: {hint}") from None

    return take_options


def overrides_in(job: object) -> Overrides | None:
    """Return the options that an instance's constructor was given, or None."""
    return job.__dict__.get(_OVERRIDES)


def set_in_force(job: object, options: Mapping[str, Any]) -> None:
    """Let an instance that is about to run read these options as its attributes."""
    key = id(job)
    _in_force[key] = weakref.ref(job, functools.partial(_in_force.pop, key)), options


class _OptionAttribute:
    """An option of a class, which an instance reads as its own value. An attribute that it assigns hides this."""

    def __init__(self, owner: type[Any], name: str) -> None:
        self._owner = owner
        self._name = name
        self._value = vars(owner).get(name, _INHERITED)

    def __set_name__(self, owner: type[Any], name: str) -> None:
        self._owner = owner  # `dataclass(slots=True)` makes the class anew

    def __get__(self, job: object, cls: type[Any]) -> Any:
        declared = getattr(super(self._owner, cls), self._name) if self._value is _INHERITED else self._value
        if job is None or inspect.getattr_static(cls, self._name) is not self:  # read through `super()`
            return declared
        _, running = _in_force.get(id(job), (None, None))
        if running is not None and running.get(self._name) is not None:
            return _like(declared, running[self._name])
        given = vars(job).get(_GIVEN, {}).get(self._name)
        return declared if given is None else given


def expose_options(cls: type[Any]) -> None:
    """Make a class's plain option attributes give each instance its own value. Methods and properties stay."""
    for name in _ATTRIBUTES:
        value = inspect.getattr_static(cls, name)
        if not hasattr(value, "__get__") and not callable(value):
            setattr(cls, name, _OptionAttribute(cls, name))


def _like(declared: object, value: Any) -> object:
    """Return a value in the type that the class declares, since its code is written for that."""
    if type(value) is tuple and isinstance(declared, (int, float, timedelta, Backoff)):
        value = backoff_of(value)  # the push has a list of pauses
    if isinstance(value, Backoff):
        if isinstance(declared, Backoff):
            return value
        is_list = isinstance(declared, (list, tuple))
        if (declared is None or is_list) and (value.factor != 1 or value.jitter):
            return value
        value = (value.base_s,) if is_list else value.base_s
    if isinstance(declared, timedelta):
        return timedelta(seconds=cast("float", value))
    if isinstance(declared, int) and isinstance(value, float) and value.is_integer():
        value = int(value)
    elif type(declared) is list:
        value = list(cast("tuple[str, ...]", value))
    return declared if declared == value else value  # such as a member of a StrEnum
