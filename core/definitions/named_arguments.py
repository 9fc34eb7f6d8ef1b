"""Parsing and validation of the arguments of a job that is pushed by name, using only its `JobSpec`."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Final

from callboard.core.checks import did_you_mean
from callboard.core.definitions.annotations import AS_ANNOTATED, KNOWN, check_plain, has_own_type, plain_types
from callboard.core.errors import InvalidArgument, UnknownOption

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.core.definitions.job_spec import JobSpec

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


def named_arguments(
    spec: JobSpec, arguments: Mapping[str, Any], texts: Mapping[str, str]
) -> tuple[dict[str, Any], dict[str, str]]:
    """Return all arguments as plain data, and the type labels of those that the node must convert.

    Args:
        spec: The job's description, from a node.
        arguments: Arguments that are plain data already.
        texts: Further arguments, as command-line strings.

    Raises:
        InvalidArgument: An argument is missing, or does not match its plain annotation.
        UnknownOption: An argument's name is unknown. The message suggests a similar one, if any.
    """
    _check_names(spec, (*arguments, *texts))
    kinds = {name: kind for name, kind in spec.types.items() if kind}
    found = {**arguments, **{name: _read(spec.name, name, text, kinds.get(name)) for name, text in texts.items()}}
    check_plain(spec.name, found, {name: allowed for name, kind in kinds.items() if (allowed := plain_types(kind))})
    own = {name: AS_ANNOTATED for name, value in found.items() if name in kinds and _to_read(kinds[name], value)}
    return found, own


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


def _to_read(kind: str, value: object) -> bool:
    plain = tuple(one for name in kind.split("|") for one in KNOWN.get(name, ()))
    return has_own_type(kind) and not isinstance(value, (*plain, type(None)))


def _read(job: str, name: str, text: str, kind: str | None) -> Any:
    names = (kind or "str").split("|")
    if "str" in names or has_own_type(kind or "str"):
        return text
    for one in names:
        try:
            return _READERS[one](text.strip())
        except (ValueError, KeyError):
            continue
    example = f"; a list is --arg-json '{name}=[\"a\"]'" if "list" in names else ""
    raise InvalidArgument(f"job {job!r}: {name} must be {' or '.join(names)}, not {text[:60]!r}{example}", job=job)


def _json(text: str, kind: type) -> Any:
    found = json.loads(text)
    if isinstance(found, kind):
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
