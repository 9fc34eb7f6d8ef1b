"""Parsing and validation of the arguments of a job that is pushed by name, using only its `JobSpec`."""

from __future__ import annotations

import json
import re
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.checks import did_you_mean
from callboard.core.definitions.annotations import AS_ANNOTATED, KNOWN, LITERAL, check_plain, has_own_type, plain_types
from callboard.core.definitions.signature_compat import AS
from callboard.core.errors import InvalidArgument, UnknownOption

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.core.definitions.job_spec import JobSpec

_PLAIN_WORDS: Final = frozenset({*KNOWN, LITERAL, "typing", "Any"})
_BOOLS: Final = {
    "true": True,
    "yes": True,
    "on": True,
    "1": True,
    "false": False,
    "no": False,
    "off": False,
    "0": False,
}


class Rounded(NamedTuple):
    """A value with the JSON that it was read from, whose numbers have digits that floats lack, as 19.90 has."""

    value: Any
    text: str


def read_json(text: str) -> Any:
    """Parse an argument for `named_arguments`. It is `Rounded` if a digit would be lost. Raises as `json.loads`."""
    numbers: list[str] = []

    def parse_float(number: str) -> float:
        numbers.append(number)
        return float(number)

    value = json.loads(text, parse_float=parse_float)
    is_rounded = isinstance(value, float) or any(one != repr(float(one)) for one in numbers)
    return Rounded(value, text.strip()) if numbers and is_rounded else value


def named_arguments(
    spec: JobSpec, arguments: Mapping[str, Any], texts: Mapping[str, str]
) -> tuple[dict[str, Any], dict[str, str]]:
    """Return all arguments as plain data, and the type labels of those that the node must convert.

    Args:
        spec: The job's description, from a node.
        arguments: Arguments that are plain data already, or from `read_json`.
        texts: Further arguments, as command-line strings.

    Raises:
        InvalidArgument: An argument is missing, or does not match its plain annotation.
        UnknownOption: An argument's name is unknown. The message suggests a similar one, if any.
    """
    _check_names(spec, (*arguments, *texts))
    kinds = {name: kind for name, kind in spec.types.items() if kind}
    found = {**arguments, **{name: _read(spec.name, name, text, kinds.get(name)) for name, text in texts.items()}}
    exact = {name: one.text for name, one in found.items() if isinstance(one, Rounded) and _reads_digits(spec, name)}
    found = {name: value.value if isinstance(value, Rounded) else value for name, value in found.items()}
    check_plain(spec.name, found, {name: allowed for name, kind in kinds.items() if (allowed := plain_types(kind))})
    own = [name for name, value in found.items() if name in kinds and _to_read(spec, name, value)]
    return found | exact, dict.fromkeys([*own, *exact], AS_ANNOTATED)


def as_parsed(arguments: Mapping[str, Any], kinds: Mapping[str, str]) -> dict[str, Any]:
    """Return the results of `named_arguments` with each JSON object that the node will read as a dict, for costs."""
    found = dict(arguments)
    for name, value in arguments.items():
        if kinds.get(name) == AS_ANNOTATED and isinstance(value, str) and value.startswith("{"):
            with suppress(ValueError, RecursionError):  # it is other text
                found[name] = json.loads(value)
    return found


def _check_names(spec: JobSpec, names: tuple[str, ...]) -> None:
    takes = f"; it takes {', '.join(spec.fields) or 'none'}"
    if not spec.open_ended:
        for name in names:
            if name not in spec.fields:
                near = did_you_mean(name, spec.fields)
                raise UnknownOption(f"job {spec.name!r} has no argument {name!r}{near}{takes}", job=spec.name)
    missing = [name for name in spec.required if name not in names]
    if missing:
        raise InvalidArgument(f"job {spec.name!r} needs {', '.join(missing)}{takes}", job=spec.name)


def _is_typed(spec: JobSpec, name: str) -> bool:
    """Return True if an annotation says more than its plain type names do, as `list[int]` and `Decimal` do."""
    return any(need.startswith(f"{name}{AS}") and need != f"{name}{AS}{AS_ANNOTATED}" for need in spec.meets)


def _reads_digits(spec: JobSpec, name: str) -> bool:
    """Return True if an argument may hold a `Decimal`, and the node parses text for it."""
    labels = [need.removeprefix(f"{name}{AS}") for need in spec.meets if need.startswith(f"{name}{AS}")]
    is_plain = _PLAIN_WORDS.issuperset(re.findall(r"\w+", " ".join(labels)))
    return not is_plain and {"str", "float"}.isdisjoint(spec.types.get(name, "str").split("|"))


def _to_read(spec: JobSpec, name: str, value: object) -> bool:
    """Return True if the node must apply the annotation. Raises InvalidArgument where the spec shows a misfit."""
    kind = spec.types[name]
    plain = tuple(one for part in kind.split("|") for one in KNOWN.get(part, ()))
    if isinstance(value, (list, dict)) and isinstance(value, plain):
        return _is_typed(spec, name)
    if value is None or isinstance(value, plain):
        return value is not None and f"{name}{AS}{LITERAL}" in spec.meets
    if not has_own_type(kind):
        wanted = kind.replace("|", " or ")
        raise InvalidArgument(f"job {spec.name!r}: {name} must be {wanted}, not {type(value).__name__}", job=spec.name)
    return True


def _read(job: str, name: str, text: str, kind: str | None) -> Any:
    names = (kind or "str").split("|")
    if "str" in names or has_own_type(kind or "str"):
        return text
    for one in names:
        try:
            return _READERS[one](text.strip())
        except ValueError, KeyError:
            continue
    example = f"; a list is --arg-json '{name}=[\"a\"]'" if "list" in names else ""
    raise InvalidArgument(f"job {job!r}: {name} must be {' or '.join(names)}, not such a text{example}", job=job)


def _json(text: str, kind: type) -> Any:
    found = read_json(text)
    if isinstance(found.value if isinstance(found, Rounded) else found, kind):
        return found
    raise ValueError(text)


_READERS: Final[Mapping[str, Any]] = {
    "int": int,
    "float": float,
    "bool": lambda text: _BOOLS[text.casefold()],
    "bytes": str.encode,
    "None": {"": None, "none": None, "null": None}.__getitem__,
    "list": lambda text: _json(text, list),
    "dict": lambda text: _json(text, dict),
}
