"""Text, numbers and dicts that were pushed for a parameter of another type, such as "19.99" for a `Decimal`.

They arrive unchanged, since jobs may parse them or pass them on. A job with `convert_arguments` gets the type.
"""

from __future__ import annotations

import typing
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
        if name in body.types or not _is_unconverted(value, annotation):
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


def _is_unconverted(value: Any, annotation: Any) -> bool:
    """Return True if a value is or contains plain data that fits the annotation only once it is converted."""
    found = False
    for member in members(annotation):
        origin, args = typing.get_origin(member) or member, typing.get_args(member)
        if is_parsed(origin):
            found = found or type(value) in _PARSEABLE
        elif origin not in _PLAIN:  # such as Any or a TypedDict, which plain data may fit
            return False
        elif isinstance(value, (int, float) if origin is float else origin):
            if not _has_unconverted(value, args):
                return False
            found = True
    return found


def _has_unconverted(container: Any, args: tuple[Any, ...]) -> bool:
    columns: Any = (container, container.values()) if isinstance(container, dict) else (container,)  # pyright: ignore[reportUnknownVariableType]
    return not isinstance(container, (str, bytes)) and any(
        _is_unconverted(part, kind) for kind, column in zip(args, columns, strict=False) for part in column
    )
