"""Types that are not plain data: those that an application registers, and numpy's scalars."""

from __future__ import annotations

import typing
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.errors import InvalidArgument
from callboard.core.text.printable import quoted

if TYPE_CHECKING:
    from collections.abc import Callable

_BUILT_IN: Final = (str, bytes, int, float, list, tuple, dict, set, frozenset)


class Converter(NamedTuple):
    """The functions that turn an object into plain data and back."""

    encode: Callable[[Any], object]
    decode: Callable[[Any], object]


converters: Final[dict[object, Converter]] = {}
"""By class."""


def register_type[T](cls: type[T], *, encode: Callable[[T], object], decode: Callable[[Any], T]) -> None:
    """Allow a class in arguments and results, wherever an annotation names it, also within lists and dataclasses.

    Call it in the module that defines the jobs, so that producers and nodes both know it. A later call for the same
    class replaces the earlier one.

    Args:
        cls: The class, such as `numpy.ndarray`. Its subclasses need their own registration.
        encode: Returns an object as plain data, such as bytes.
        decode: Returns the object for that data. The data comes from the store, so never unpickle it.

    Raises:
        InvalidArgument: `cls` is no class or has an encoding already, as a dataclass has; or a function is missing.
    """
    from msgspec import inspect  # noqa: PLC0415 - it costs a process 2 MB

    if not issubclass(type(cls), type):
        raise InvalidArgument(f"register_type takes a class, such as numpy.ndarray, and not {quoted(cls)}")
    if not (callable(encode) and callable(decode)):
        raise InvalidArgument(f"register_type({cls.__name__}): encode and decode must be functions")
    if cls is object or issubclass(cls, _BUILT_IN) or not isinstance(inspect.type_info(cls), inspect.CustomType):
        raise InvalidArgument(
            f"{cls.__name__} has an encoding already: if one of its parts can't be sent, register "
            "the class of that part"
        )
    converters[cls] = Converter(encode, decode)


def converter_for(annotation: object) -> Converter | None:
    """Return the converter of an annotated class, whatever its type parameters are."""
    return converters.get(typing.get_origin(annotation) or annotation)


def plain_number(value: Any) -> Any:
    """Return a numpy scalar as the equal bool, int or float, and any other value as it is."""
    if value.__class__ in converters or not any(
        base.__name__ == "generic" and base.__module__ == "numpy" for base in type(value).__mro__
    ):
        return value
    number = value.item() if value.dtype.kind in "biuf" else None  # a timedelta64 is an integer too, without its unit
    return number if isinstance(number, (int, float)) else value  # a longdouble has no equal float
