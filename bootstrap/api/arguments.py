"""One argument of a job as the API takes it: the rule of a push, the constraints of its schema, and its memory."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, Union, cast, get_origin

import msgspec

from callboard.api.json_input import Weights
from callboard.api.models import validate_model, validate_value
from callboard.core.definitions.annotations import Source
from callboard.core.definitions.conversion import Rule
from callboard.core.definitions.json_values import is_model
from callboard.core.definitions.typed_values import misfit_of

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from callboard.core.definitions.annotations import Misfit

# Measured by benchmarks/api_memory.py. pydantic builds a tree of the JSON beside its models.
_MODEL_WEIGHTS: Final = Weights(object_bytes=1_300, array_bytes=700, member_bytes=200, value_bytes=60)
_DEFAULT_BYTES: Final = 270
_FORMAT_BYTES: Final = 750
_SET_BYTES: Final = 500
_ERROR_BYTES: Final = 220
_REQUEST: Final = Source(validate=validate_model)


class Argument:
    """An argument's alternative types.

    Attributes:
        weights: The memory that its JSON takes as the most expensive of them.
    """

    def __init__(self, kinds: Sequence[Any], *, wrapped: Any = None) -> None:
        """With `wrapped`, the only type is a root model around that annotation."""
        self._kinds, self._is_wrapped = kinds, wrapped is not None
        self._rule = Rule(Union[tuple(kinds)] if wrapped is None else wrapped)  # noqa: UP007 - built at runtime
        self.weights = Weights(*map(max, zip(*map(_weights, kinds), strict=True)))

    def decode(self, data: bytes) -> Any:
        """Convert JSON as a push would, and check what the schema adds, such as `PositiveInt`. Raises Misfit."""
        value = self._rule.from_json(data, _REQUEST)
        failures: list[Misfit] = []
        for kind in sorted(self._kinds, key=lambda one: type(value) not in (one, get_origin(one))):
            try:
                if self._is_wrapped:
                    return validate_value(kind, value).root
                return msgspec.convert(value, kind, dec_hook=_as_it_is)
            except (msgspec.ValidationError, ValueError, TypeError) as error:  # TypeError: an unhashable item of a set
                failures.append(misfit_of(error))
        raise failures[0]


def _as_it_is(_kind: Any, value: Any) -> Any:
    """Leave a path or a model, which the rule has made. msgspec checks its class."""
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
