"""Inspection of the type annotations of a job's parameters and result."""

from __future__ import annotations

import functools
import inspect
import operator
import re
import types
import typing
from collections import abc
from contextlib import suppress
from functools import cached_property
from itertools import zip_longest
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.definitions.custom_types import converters, plain_number
from callboard.core.definitions.record_fields import with_types
from callboard.core.definitions.signatures import annotations_of
from callboard.core.errors import InvalidArgument, Unserialisable

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from callboard.core.definitions.calls import Callee

PLAIN: Final[Mapping[str, tuple[type, ...]]] = {
    "int": (int,),
    "float": (float, int),
    "str": (str,),
    "bool": (bool,),
    "bytes": (bytes, bytearray, memoryview),
    "None": (type(None),),
}
"""The types that a push checks: each type's name, and the classes accepted for it."""
KNOWN: Final[Mapping[str, tuple[type, ...]]] = {**PLAIN, "list": (list, tuple), "dict": (dict,)}
"""All plain data types, including the containers."""
AS_ANNOTATED: Final = "*"
"""A wildcard for a type's name in a job's body: the value is decoded as whichever annotated type it fits."""
LITERAL: Final = "Literal"
"""Stands among the types of a parameter in its job's spec if only certain values are allowed."""
LISTS: Final = (list, abc.Sequence, abc.MutableSequence, abc.Collection, abc.Iterable)
MAPS: Final = (dict, abc.Mapping, abc.MutableMapping)
"""The annotations that count as a list, and as a dict."""
BATCHED_MARK: Final = "__callboard_batched__"
"""The attribute of a function that returns one element of the list that its annotation names."""
_ANYTHING: Final = (Any, object, inspect.Parameter.empty)
_SCALARS: Final = (None, *(kinds[0] for kinds in PLAIN.values()), *_ANYTHING)
_OLDER_WORDS: Final = re.compile(r"typing\.(Optional|Union)\[|(?<=pathlib)\._local")
_NAME_OR_SIGN: Final = re.compile(r"[\w.]+|\S")
Choices = tuple[tuple[str, frozenset[object]], ...]
"""Arguments that are annotated with `Literal`, each with its allowed values."""


class Misfit(ValueError):
    """A value that neither fits its annotation nor can be converted. It names types, since values may be secret.

    Attributes:
        path: The value's place within the argument, such as `[2].price`. A dict's entries are named by position.
        field: The same place with the keys, for the value's sender.
        detail: The problem in the words of its model, for the value's sender. It may quote the value.
    """

    def __init__(self, problem: str, path: str = "", detail: str = "") -> None:
        """Take the rest of a sentence that begins with the value's name."""
        super().__init__(problem)
        self.path = self.field = path
        self.detail = detail or problem

    def within(self, path: str, field: str) -> None:
        """Prepend the place of the part that holds the value."""
        self.path, self.field = path + self.path, field + self.field

    def about(self, job: str, argument: str) -> str:
        """Return the whole message."""
        return f"job {job!r}: {argument}{self.path} {self}"


class TextForList(Misfit):
    """Text in place of a list, which a job would take apart into its letters."""


class Annotations:
    """The annotations of a function or class. They are evaluated lazily, since that may run user code.

    Attributes:
        alike: A cache of argument names and types that are known to be valid and to need no conversion, if the
            values are among their choices.
    """

    def __init__(self, callee: Callee) -> None:
        """Store the callee without evaluating its annotations."""
        self.alike: dict[tuple[object, ...], Choices] = {}
        self._callee = callee

    @cached_property
    def types(self) -> dict[str, Any]:
        """The annotation of each parameter, omitting those that are missing or can't be evaluated."""
        found: dict[str, Any] = {}
        for one in self._callee.signature.parameters.values():
            try:
                read = _read(one.annotation, self._names(one.name))
            except Exception:  # noqa: BLE001, S112 - such as a name imported only for type checkers
                continue
            if read in _ANYTHING or isinstance(read, typing.TypeVar):
                continue
            if one.kind is one.VAR_POSITIONAL:
                read = list[read]  # type: ignore[valid-type]  # built at runtime
            elif one.kind is one.VAR_KEYWORD:
                read = dict[str, read]  # type: ignore[valid-type]  # as above
            found[one.name] = read
        return found

    @cached_property
    def returned(self) -> Any:
        """The return annotation, which for a class is that of `handle`. See `returned_by`."""
        target: Any = self._callee.target
        return returned_by(getattr(target, "handle", target) if isinstance(target, type) else target)

    @cached_property
    def kinds(self) -> dict[str, str]:
        """Each parameter's type names, such as `int|None`, including its default's. For processes without the code."""
        found: dict[str, str] = {}
        for name, annotation in self.types.items():
            default = self._callee.signature.parameters[name].default
            extra = () if default is inspect.Parameter.empty else (_name(type(default)),)
            found[name] = "|".join(dict.fromkeys((*(_name(one) for one in members(annotation)), *extra)))
        return found

    @cached_property
    def checked(self) -> dict[str, tuple[type, ...]]:
        """The accepted classes of each plainly typed parameter. Empty under a decorator, which may accept others."""
        if self._callee.outer is not None:
            return {}
        return {name: allowed for name, kind in self.kinds.items() if (allowed := plain_types(kind))}

    def _names(self, parameter: str) -> dict[str, Any]:
        """Return the namespace in which to evaluate a parameter's annotation."""
        target: Any = self._callee.target
        if not isinstance(target, type):
            target = inspect.unwrap(getattr(target, "func", target))
            return dict(getattr(target, "__globals__", {}))
        for base in target.__mro__:
            if parameter in annotations_of(base):
                return {**vars(inspect.getmodule(base)), base.__name__: base}
        return {}


def row_argument(callee: Callee, model: type) -> tuple[str, str] | None:
    """Return the name and type name of the first parameter that accepts only ORM model instances, or None.

    This bypasses the cached annotations, whose names may not exist yet when a job is defined. Decorated functions are
    skipped, since a decorator may load the instance from a key.
    """
    if callee.outer is not None:
        return None
    for name, annotation in Annotations(callee).types.items():
        kinds = [one for one in members(annotation) if one is not type(None)]
        if kinds and all(_has_rows(one, model) for one in kinds):
            return name, label(kinds[0])
    return None


def _has_rows(kind: Any, model: type) -> bool:
    if parts := typing.get_args(kind):
        return any(_has_rows(part, model) for part in parts)
    return isinstance(kind, type) and issubclass(kind, model)


def plain_types(kind: str) -> tuple[type, ...]:
    """Return the classes accepted for these type names, or nothing if one of them is not plain."""
    names = kind.split("|")
    return tuple(one for name in names for one in PLAIN[name]) if all(name in PLAIN for name in names) else ()


def has_own_type(kind: str) -> bool:
    """Return True if one of these type names is not plain data."""
    return any(name not in KNOWN for name in kind.split("|"))


def check_plain(job: str, arguments: Mapping[str, Any], checked: Mapping[str, tuple[type, ...]]) -> None:
    """Check the arguments of plainly typed parameters. Raises InvalidArgument."""
    for name, allowed in checked.items():
        if name in arguments and not isinstance(arguments[name], allowed):
            if isinstance(value := plain_number(arguments[name]), allowed):
                continue
            wanted = " or ".join(dict.fromkeys(label for label, one in PLAIN.items() if set(one) <= set(allowed)))
            known = tuple(one for kinds in KNOWN.values() for one in kinds)
            kind = InvalidArgument if isinstance(value, known) else Unserialisable  # as for all non-plain data
            raise kind(f"job {job!r}: {name} must be {wanted}, not {type(value).__name__}", job=job)


def members(annotation: Any, *, literals: bool = False) -> Iterator[Any]:
    """Yield the types in an annotation, unwrapping unions, `NewType`, `Annotated` and, unless `literals`, `Literal`."""
    if isinstance(annotation, typing.NewType):
        yield from members(annotation.__supertype__, literals=literals)
    elif typing.get_origin(annotation) is typing.Annotated:
        yield from members(annotation.__origin__, literals=literals)
    elif typing.get_origin(annotation) in (typing.Union, types.UnionType):
        for one in typing.get_args(annotation):
            yield from members(one, literals=literals)
    elif typing.get_origin(annotation) is typing.Literal and not literals:
        yield from dict.fromkeys(map(type, typing.get_args(annotation)))
    else:
        yield annotation


def unaliased(annotation: Any, *, literals: bool = False) -> Iterator[Any]:
    """Like `members`, with the types behind each alias of a `type` statement in its place."""
    for member in members(annotation, literals=literals):
        if _is_alias(member):
            alias = typing.get_origin(member) or member
            given = dict(zip(alias.__type_params__, typing.get_args(member), strict=False))
            with suppress(Exception):  # such as a name or a generic that only type checkers know
                yield from unaliased(with_types(alias.__value__, given), literals=literals)
                continue
        yield type(None) if member is None else member


def stored_types(annotation: Any) -> list[Any]:
    """Return the types whose label a stored value may have: those written, then those behind their aliases.

    The latter serve where msgspec can't read an alias as a whole, as with a union of two dataclasses.
    """
    written = list(members(annotation))
    behind = [one for member in written if _is_alias(member) for one in unaliased(member)]
    return written + [one for one in behind if one not in written and one is not type(None)]


def _is_alias(member: Any) -> bool:
    return type(typing.get_origin(member) or member).__name__ == "TypeAliasType"  # also that of typing_extensions


def is_non_plain(annotation: Any) -> bool:
    """Return True if an annotation contains, at any depth, a type that is not plain data."""
    for member in members(annotation):
        origin, args = typing.get_origin(member) or member, typing.get_args(member)
        if origin not in LISTS and origin not in MAPS:
            if member not in _SCALARS and not isinstance(member, typing.TypeVar):
                return True
        elif any(map(is_non_plain, args)) or (origin in MAPS and args and args[0] not in (str, Any)):
            return True
    return False


def label(member: Any) -> str:
    """Return the name of a type as a job's body stores it."""
    if typing.get_origin(member) in converters:  # the text of its parameters changes with its library's version
        member = typing.get_origin(member)
    return member.__qualname__ if isinstance(member, type) and not typing.get_args(member) else str(member)


def has_label(member: Any, stored: str) -> bool:
    """Return True if a stored name is this type's. Before Python 3.14, unions and paths within it read otherwise."""
    own = label(member)
    if own == stored or "[" not in stored:
        return own == stored
    split = _names_in if _OLDER_WORDS.search(stored) else _NAME_OR_SIGN.findall
    pairs = zip_longest(split(own), split(stored), fillvalue="")
    return all(one == other or _lacks_module(one, other) or _lacks_module(other, one) for one, other in pairs)


def _names_in(text: str) -> list[str]:
    return [name for name in re.findall(r"[\w.]+", _OLDER_WORDS.sub("", text)) if name not in ("None", "NoneType")]


def _lacks_module(name: str, full_name: str) -> bool:
    """Return True if a name is the full one without its module: that of an alias on 3.14, or of a script's class."""
    module, _, rest = name.partition(".")
    if module in ("__main__", "__mp_main__"):
        return full_name.endswith(f".{rest}")
    return not rest and name.isidentifier() and full_name.endswith(f".{name}")


def _name(member: Any) -> str:
    """Return the type name by which command-line arguments are parsed. Lists and dicts lose their item types."""
    if member is type(None) or member is None:
        return "None"
    origin = typing.get_origin(member) or member
    return origin.__name__ if origin in (*(one[0] for one in PLAIN.values()), list, dict) else label(member)


def _read(annotation: Any, names: dict[str, Any]) -> Any:
    if annotation is inspect.Parameter.empty:
        return annotation
    holder = types.SimpleNamespace(__annotations__={"it": annotation})
    return typing.get_type_hints(holder, names, include_extras=True)["it"]


def _batch_result(annotation: Any) -> Any:
    """Return the type of one result in a batched function's list. Its exceptions are raised, and never returned."""
    whole = next(unaliased(annotation))
    if (typing.get_origin(whole) or whole) not in (*LISTS, tuple):
        return annotation  # the rows of an array are arrays
    element = next(iter(typing.get_args(whole)), Any)
    kinds = [kind for kind in members(element) if not (isinstance(kind, type) and issubclass(kind, BaseException))]
    return functools.reduce(operator.or_, kinds) if kinds else None


def returned_by(function: Any) -> Any:
    """Return a function's return annotation, or a class itself. Return None if it is unreadable or only plain data."""
    while isinstance(function, functools.partial):
        function = function.func
    if isinstance(function, type):
        return function
    plain = inspect.unwrap(function) if hasattr(function, "__wrapped__") else function
    try:
        if not hasattr(plain, "__globals__"):  # a callable object
            plain = inspect.unwrap(type(plain).__call__)
        written = annotations_of(plain)["return"]  # parameters' annotations may be unreadable
        if isinstance(written, str) and written in KNOWN:  # each step asks, and evaluating is slow
            return None
        found = _read(written, plain.__globals__)
        if hasattr(function, BATCHED_MARK):
            found = _batch_result(found)
        return found if is_non_plain(found) else None
    except Exception:  # noqa: BLE001 - such as a name imported only for type checkers
        return None


class Source(NamedTuple):
    """The form in which a value was given.

    Attributes:
        is_text: As in a command, text may also stand for a number, or be JSON.
        is_json: Text stands for bytes in base64.
        validate: Makes a pydantic model from JSON, in place of the model's own method.
    """

    is_text: bool = False
    is_json: bool = False
    validate: abc.Callable[[Any, bytes], Any] | None = None
