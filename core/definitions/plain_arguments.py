"""Text, numbers and dicts that were pushed for a parameter of another type, such as "19.99" for a `Decimal`.

They arrive unchanged, since jobs may parse them or pass them on. A job with `convert_arguments` gets the type.
"""

from __future__ import annotations

import typing
from itertools import chain
from typing import TYPE_CHECKING, Any, Final

from callboard.core.definitions.annotations import AS_ANNOTATED, LISTS, MAPS, is_parsed, members
from callboard.core.errors import TimeLimitExceeded
from callboard.core.soft_warnings import log_once

if TYPE_CHECKING:
    from callboard.core.body import Body
    from callboard.core.definitions.definition import JobDefinition

_PARSEABLE: Final = (str, dict, int, float)
_PLAIN: Final = (type(None), bool, int, float, str, bytes, *LISTS, *MAPS)


def converted(definition: JobDefinition, body: Body) -> Body:
    """Return the body with such arguments converted if the job asks for that. Warn of each that stays as it is."""
    found: dict[str, Any] = {}
    for name, annotation in definition.annotations.parsed.items():
        value = body.arguments.get(name)
        if name in body.types or not _any_unconverted([value], annotation):
            continue
        if not definition.convert_arguments:
            option = "job_convert_arguments = True" if definition.is_class else "convert_arguments=True"
            _warn(definition, name, value, f"push the annotated type, or give the job {option}")
            continue
        from callboard.core.definitions.typed_values import from_plain  # noqa: PLC0415 - it loads msgspec

        try:
            found[name] = from_plain(value, annotation, AS_ANNOTATED)
        except TimeLimitExceeded:
            raise
        except Exception:  # noqa: BLE001 - a user's type may raise anything, and its message may quote a secret
            _warn(definition, name, value, "the value can't be converted, so validate it before the push")
    return body._replace(arguments={**body.arguments, **found}) if found else body


def _warn(definition: JobDefinition, name: str, value: object, remedy: str) -> None:
    annotation = definition.annotations.types[name]
    wanted = annotation.__name__ if isinstance(annotation, type) else annotation
    log_once(
        f"job {definition.name!r}: {name} is annotated as {wanted}, but arrives as the plain {type(value).__name__} "
        f"that was pushed: {remedy}"
    )


def _any_unconverted(values: list[Any], annotation: Any) -> bool:
    """Return True if a value is or contains plain data that fits the annotation only once it is converted.

    Values of one type are judged together, so that a long list costs no look at the annotation for each item.
    """
    allowed = [(typing.get_origin(member) or member, typing.get_args(member)) for member in members(annotation)]
    plain = [(origin, args) for origin, args in allowed if not is_parsed(origin)]
    if any(origin not in _PLAIN for origin, _ in plain):  # such as Any or a TypedDict, which plain data may fit
        return False
    for kind in set(map(type, values)):
        fitting = [args for origin, args in plain if issubclass(kind, (int, float) if origin is float else origin)]
        if not fitting:
            if kind in _PARSEABLE and len(plain) < len(allowed):
                return True
        elif all(_any_part_unconverted(values, kind, args) for args in fitting):
            return True
    return False


def _any_part_unconverted(values: list[Any], kind: type, args: tuple[Any, ...]) -> bool:
    """Apply `_any_unconverted` to the items, or the keys and values, of the containers of one type."""
    if not args or issubclass(kind, (str, bytes)):
        return False
    containers: list[Any] = [value for value in values if type(value) is kind]
    columns = (containers, [one.values() for one in containers]) if issubclass(kind, dict) else (containers,)
    return any(
        _any_unconverted(list(chain.from_iterable(column)), part) for part, column in zip(args, columns, strict=False)
    )
