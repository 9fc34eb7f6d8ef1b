"""The decoding of one argument of a job from JSON. msgspec and pydantic skip unknown members, so this finds them."""

from __future__ import annotations

from dataclasses import fields, is_dataclass
from functools import lru_cache
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

import msgspec
from msgspec import Raw, inspect

from callboard.api.bodies import FieldError
from callboard.api.json_input import Weights, with_integers
from callboard.api.models import InvalidModel, is_model, validate_model
from callboard.api.problems import FIELDS_MAX, field_errors

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping, Sequence

_members: Final = msgspec.json.Decoder(dict[str, Raw]).decode
_items: Final = msgspec.json.Decoder(list[Raw]).decode
# Measured by benchmarks/api_memory.py. pydantic builds a tree of the JSON beside its models.
_MODEL_WEIGHTS: Final = Weights(object_bytes=1_300, array_bytes=700, member_bytes=200, value_bytes=60)
_DEFAULT_BYTES: Final = 270
_FORMAT_BYTES: Final = 750
_SET_BYTES: Final = 500
_ERROR_BYTES: Final = 220
_FLOAT_FOR_INT: Final = ("got `float`", "valid integer")


def unknown_fields(given: Raw, kind: inspect.Type, path: str) -> Iterator[FieldError]:
    """Yield the members that a type has no field for, in JSON that msgspec has decoded as that type."""
    if b"{" not in (data := bytes(given)):
        return
    first = data[:1]
    del data  # each level would keep a copy
    match kind, first:
        case inspect.Metadata(type=inner), _:
            yield from unknown_fields(given, inner, path)
        case inspect.UnionType(types=alternatives), _:
            for one in alternatives:  # by msgspec's rules for unions, at most one of them applies
                yield from unknown_fields(given, one, path)
        case inspect.DictType(value_type=inner), b"{":
            for name, member in _members(given).items():
                yield from unknown_fields(member, inner, f"{path}.{name}")
        case inspect.DataclassType() | inspect.TypedDictType() | inspect.StructType(array_like=False) as record, b"{":
            yield from _unknown_members(_members(given), record, path)
        case _, b"[":
            for index, (item, inner) in enumerate(_typed_items(given, kind)):
                yield from unknown_fields(item, inner, f"{path}[{index}]")
        case _:
            pass


def _typed_items(given: Raw, kind: inspect.Type) -> Iterator[tuple[Raw, inspect.Type]]:
    match kind:
        case inspect.CollectionType(item_type=inner) if not isinstance(inner, inspect.CustomType):
            yield from ((item, inner) for item in _items(given))
        case inspect.TupleType():
            yield from zip(_items(given), kind.item_types, strict=False)
        case inspect.NamedTupleType() | inspect.StructType(array_like=True, tag=None):
            yield from zip(_items(given), (field.type for field in kind.fields), strict=False)
        case _:
            pass


def _unknown_members(
    members: dict[str, Raw], kind: inspect.DataclassType | inspect.TypedDictType | inspect.StructType, path: str
) -> Iterator[FieldError]:
    if (
        isinstance(kind, inspect.StructType)
        and kind.tag_field is not None
        and kind.tag_field in members
        and msgspec.json.decode(members.pop(kind.tag_field)) != kind.tag
    ):
        return
    types = {field.encode_name: field.type for field in kind.fields}
    for name, member in members.items():
        if name in types:
            yield from unknown_fields(member, types[name], f"{path}.{name}")
        else:
            yield FieldError(f"{path}.{name}", f"no such field; it takes {', '.join(types) or 'none'}")


def ignored_fields(given: Raw, value: Any, path: str = "") -> Iterator[tuple[str, str | None]]:
    """Yield the path of each member that pydantic has ignored, and the omitted field that it misspells, if any."""
    first = memoryview(given)[:1].tobytes()
    kind: Any = value.__class__
    if getattr(kind, "__pydantic_root_model__", False):
        yield from ignored_fields(given, value.root, path)
    elif first == b"[" and kind in (list, tuple) and b"{" in bytes(given):
        for index, (item, made) in enumerate(zip(_items(given), value, strict=False)):
            yield from ignored_fields(item, made, f"{path}[{index}]")
    elif first == b"{" and kind is dict:
        for (name, member), made in zip(_members(given).items(), value.values(), strict=False):
            yield from ignored_fields(member, value.get(name, made), f"{path}.{name}")
    elif first == b"{" and (attributes := _attributes(kind)) is not None:
        members = _members(given)
        omitted = {} if members.keys() <= attributes.keys() else _omitted(value, attributes, members)
        for name, member in members.items():
            if name in attributes:
                yield from ignored_fields(member, getattr(value, attributes[name], None), f"{path}.{name}")
            elif name not in (getattr(value, "model_extra", None) or ()):
                yield f"{path}.{name}", omitted.get(_folded(name))


def _omitted(value: Any, attributes: Mapping[str, str], members: Collection[str]) -> dict[str, str]:
    """Return the JSON names of the fields that have their defaults, by their folded names and aliases."""
    if is_model(value):
        omitted = set(attributes.values()) - value.model_fields_set
    else:
        omitted = {one.name for one in fields(value) if getattr(value, one.name, None) is one.default}
    return {
        _folded(spelling): name
        for name, attribute in attributes.items()
        if attribute in omitted and name not in members
        for spelling in (name, attribute)
    }


def _folded(name: str) -> str:
    return name.replace("_", "").replace("-", "").casefold()


@lru_cache(maxsize=1_024)
def _attributes(kind: Any) -> dict[str, str] | None:
    """Map the JSON names of a model's or dataclass's fields to its attributes."""
    declared = kind.model_fields if is_model(kind) else getattr(kind, "__pydantic_fields__", None)
    if declared is None:
        return {one.name: one.name for one in fields(kind)} if is_dataclass(kind) else None
    config = kind.model_config if is_model(kind) else getattr(kind, "__pydantic_config__", {})
    found: dict[str, str] = {}
    for name, field in cast("dict[str, Any]", declared).items():
        alias: Any = field.validation_alias or name
        for one in getattr(alias, "choices", [alias]):
            found |= {one: name} if isinstance(one, str) else {one.path[0]: ""}  # a path's start is not the value
        if config.get("populate_by_name") or config.get("validate_by_name"):
            found[name] = name
    return found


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
            return Decoded(None, errors)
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
