"""The decoding of one argument of a job from JSON, with a bound on the memory that it takes."""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

import msgspec

from callboard.api.bodies import FieldError
from callboard.api.json_input import Weights, with_integers
from callboard.api.models import InvalidModel, validate_model
from callboard.api.problems import FIELDS_MAX, field_errors
from callboard.core.definitions.unknown_members import ignored_fields, is_model, unknown_fields

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

# Measured by benchmarks/api_memory.py. pydantic builds a tree of the JSON beside its models.
_MODEL_WEIGHTS: Final = Weights(object_bytes=1_300, array_bytes=700, member_bytes=200, value_bytes=60)
_DEFAULT_BYTES: Final = 270
_FORMAT_BYTES: Final = 750
_SET_BYTES: Final = 500
_ERROR_BYTES: Final = 220
_FLOAT_FOR_INT: Final = ("got `float`", "valid integer")


class Decoded(NamedTuple):
    """An argument's value, unless it has errors.

    Attributes:
        ignored: The number of members that its pydantic models ignore.
    """

    value: Any
    errors: Sequence[FieldError] = ()
    ignored: int = 0


class Argument:
    """The decoders of an argument's alternative types.

    Attributes:
        weights: The memory that its JSON takes as the most expensive of them.
    """

    def __init__(self, name: str, kinds: Sequence[Any], *, wrapped: bool) -> None:
        """With `wrapped`, the only type is a root model around the annotation."""
        self._path, self._wrapped = f"args.{name}", wrapped
        self._kinds = [(kind, msgspec.inspect.type_info(kind)) for kind in kinds]
        self.weights = Weights(*map(max, zip(*map(_weights, kinds), strict=True)))

    def decode(self, data: bytes) -> Decoded:
        """Decode the first alternative that uses all members, or else the one that ignores the fewest."""
        found = self._decode_best(data)
        if any(text in error.detail for error in found.errors for text in _FLOAT_FOR_INT):
            rewritten = with_integers(data)
            return found if rewritten == data else self._decode_best(rewritten)
        return found

    def _decode_best(self, data: bytes) -> Decoded:
        errors: list[FieldError] = []
        ignored: dict[int, int] = {}
        for alternative in range(len(self._kinds)):
            found = self._decode(alternative, data)
            if found.errors:
                errors += found.errors
            elif found.ignored and len(self._kinds) > 1:
                ignored[alternative] = found.ignored
            else:
                return found
            del found  # only one alternative is in memory at a time
        return self._decode(min(ignored, key=ignored.__getitem__), data) if ignored else Decoded(None, errors)

    def _decode(self, alternative: int, data: bytes) -> Decoded:
        (kind, info), hook = self._kinds[alternative], _CustomDecoder()
        try:
            value = hook.model(kind, data) if is_model(kind) else msgspec.json.decode(data, type=kind, dec_hook=hook)
        except (msgspec.ValidationError, ValueError, TypeError) as error:  # TypeError: an unhashable member of a set
            return Decoded(None, field_errors(self._path, error))
        if errors := list(islice(unknown_fields(msgspec.Raw(data), info, self._path), FIELDS_MAX)):
            return Decoded(None, [FieldError(*error) for error in errors])
        return Decoded(value.root if self._wrapped else value, (), hook.ignored)


class _CustomDecoder:
    """msgspec's hook for paths and pydantic models. It counts the members that the models ignore."""

    ignored = 0

    def __call__(self, kind: Any, value: Any) -> Any:
        if is_model(kind):
            return self.model(kind, msgspec.json.encode(value))
        return value if kind is object else kind(value)

    def model(self, kind: Any, data: bytes) -> Any:
        value = validate_model(kind, data)
        for path, meant in ignored_fields(msgspec.Raw(data), value):
            if meant is not None:
                raise InvalidModel([FieldError(path, f"no such field; did you mean {meant}?")])
            self.ignored += 1
        return value


def custom_schema(kind: Any, ref_template: str = "{model}") -> dict[str, Any]:
    """Return the JSON schema of a path or a pydantic model. Raises TypeError for other types."""
    if kind is object:
        return {"description": "Any value."}
    if hasattr(kind, "model_json_schema"):
        return dict(kind.model_json_schema(ref_template=ref_template))
    if hasattr(kind, "__fspath__"):
        return {"type": "string", "format": "path"}
    raise TypeError(f"{kind} has no JSON schema")


def _weights(kind: Any) -> Weights:
    """Derive the weights from the items of the type's collections, since only those can be repeated."""
    custom: list[Any] = []

    def schema_hook(one: Any) -> dict[str, Any]:
        custom.append(one)
        return custom_schema(one)

    schema = msgspec.json.schema(kind, schema_hook=schema_hook)
    nodes = list(_nodes(schema, {}))
    named = {name: one for node in nodes for name, one in node.get("$defs", {}).items()}
    items = [node.get(key) for node in nodes for key in ("items", "additionalProperties")]
    defaults = max(
        (len(node.get("properties", ())) - len(node.get("required", ())) for node in _nodes(items, dict(named))),
        default=0,
    )
    base = _MODEL_WEIGHTS if (has_models := any(map(is_model, custom))) else Weights()
    repeated = list(_nodes(items, dict(named), fields=False))
    converts = any("format" in node or "pattern" in node for node in repeated)
    has_roots = any(
        "title" in node and node.keys().isdisjoint(("properties", "enum", "prefixItems")) for node in repeated
    )
    forbids = has_models and any(node.get("additionalProperties") is False for node in nodes)
    return Weights(
        base.object_bytes + defaults * _DEFAULT_BYTES,
        base.array_bytes + any("uniqueItems" in node for node in nodes) * _SET_BYTES,
        base.member_bytes + forbids * _ERROR_BYTES,
        base.value_bytes + converts * _FORMAT_BYTES + has_roots * base.object_bytes,
    )


def _nodes(schema: object, unvisited: dict[str, Any], *, fields: bool = True) -> Iterator[dict[str, Any]]:
    """Yield the schemas within one, and within those of `unvisited` that it refers to."""
    if isinstance(schema, list):
        for one in cast("list[object]", schema):
            yield from _nodes(one, unvisited, fields=fields)
    elif isinstance(schema, dict):
        yield (node := cast("dict[str, Any]", schema))
        inner = [node.get(key) for key in ("items", "prefixItems", "additionalProperties", "anyOf", "oneOf", "allOf")]
        inner.append(unvisited.pop(node.get("$ref", "").rpartition("/")[2], None))
        if fields:
            inner += [*node.get("properties", {}).values(), *node.get("$defs", {}).values()]
        yield from _nodes(inner, unvisited, fields=fields)
