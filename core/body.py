"""A job's body: its arguments and what else only the node that runs it looks at, as msgpack. Opaque to stores.

Plain arguments are `{"a": {name: value}}`. Whatever is more than that has keys of its own, which older nodes pass over:

| key | |
|---|---|
| `c` | how many arguments came by place, of a function below a decorator (`Callee.bind`) |
| `y` | the types that arguments are made of plain data again by, by name |
| `u` | of these, which fields of pydantic's models nobody has set (`core/defining/unset.py`) |
| `z` | the time zones of the arguments' datetimes, in order |
| `i` | of a Job class: what it was made with, where its `__post_init__` changed it; a body itself |
| `r` | arguments that are what steps of its workflow returned (`core/workflows/inputs.py`) |
| `p` | of a Celery or Django task: the names of its positional parameters, by which pages mask `args` |
| `T` | of a workflow: its tags, sealed (`backends/store/sealedtags.py`) |

The rest are options (`core/defining/options.py`).
"""

from __future__ import annotations

import contextlib
from itertools import chain
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgpack

from callboard.core.codec import FRAME_MAX_BYTES, SMALL, decode, encode
from callboard.core.defining.annotations import check_plain
from callboard.core.defining.options import CARRIED, JobOptions
from callboard.core.defining.zoned import ZonedPacker, with_zones
from callboard.core.errors import CodecError, InvalidArgument, Unserialisable
from callboard.core.limits.gatewords import Tenant
from callboard.core.workflows.inputs import Input, inputs_of

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from msgpack import Packer

    from callboard.core.defining.annotations import Annotations

_SCALARS: Final = frozenset({type(None), bool, int, float, str, bytes})
"""Values of these types can be read back once they are encoded; of a dict, that has to be seen."""
_ELEMENTS_MAX: Final = 1 << 20  # an element takes a byte at least: the limit of bytes is the one that bites
_HOW: Final = frozenset("cyuzir")
_OPTIONS: Final = {option.body: option for option in CARRIED}
_ALIKE_MAX: Final = 256
_NO_LIMIT: Final = 1 << 40  # of a part; the whole has one
_CANT: Final = (TypeError, ValueError, OverflowError)
"""What is raised for values that can't be packed."""
_PLAIN: Final = b"\x81\xa1a"
"""How a body begins whose only key is `a`."""
_SHORT_BYTES: Final = 1_000  # too few to be nested deeper than msgpack reads
_NOTHING: Final[dict[str, Any]] = {}
_NO_INPUTS: Final[dict[str, Input]] = {}


class Body(NamedTuple):
    """What a job's body holds.

    Attributes:
        arguments: plain data, with datetimes in their time zones.
        options: those that only the node looks at, by their fields.
        by_place: see `Callee.bind`.
        types: by argument, of those that are no plain data.
        first: arguments that the job was made with, if they were others.
        inputs: arguments that are still to be read, by name.
        unset: by argument, of those that have fields which nobody has set.
    """

    arguments: dict[str, Any]
    options: dict[str, Any] = _NOTHING
    by_place: int = 0
    types: dict[str, str] = _NOTHING
    first: Body | None = None
    inputs: dict[str, Input] = _NO_INPUTS
    unset: dict[str, Any] = _NOTHING


def body_packer() -> msgpack.Packer:
    """For who encodes many bodies one after the other, in one thread."""
    return msgpack.Packer(strict_types=True, **SMALL)


def carried(options: JobOptions) -> dict[str, Any]:
    """The options that travel in a job's body, by their keys there."""
    return {option.body: _plain(value) for option in CARRIED if (value := getattr(options, option.field)) is not None}


def _plain(value: Any) -> Any:
    if isinstance(value, Tenant):
        return [value.name, value.weight]
    return list(value) if isinstance(value, tuple) else value  # pyright: ignore[reportUnknownArgumentType, reportUnknownVariableType]


def encode_body(job: str, arguments: Mapping[str, Any], more: Mapping[str, Any], annotations: Annotations | None = None,
                packer: Packer | None = None) -> bytes:
    """A job's body.

    Args:
        job: its name.
        arguments: by name.
        more: what else is in it, by key.
        annotations: of the job's function or class, where that is known.
        packer: of `body_packer`; a new one unless given.

    Raises:
        InvalidArgument: Raised when an argument is of a wrong type where that is plain.
        Unserialisable: Raised when an argument can't arrive as it is; names it.
        PayloadTooLarge: Raised when the body exceeds 1 MiB.
    """
    if packer is None:
        packer = body_packer()
    if annotations is not None and (*arguments, *map(type, arguments.values())) in annotations.alike:
        try:
            data: bytes = packer.pack({"a": arguments, **more})
        except _CANT:
            pass  # it is looked at below, and named
        else:
            if len(data) <= FRAME_MAX_BYTES:
                return data
    return _encode_new(job, arguments, more, annotations, packer)


def encode_alike(every: Sequence[dict[str, Any]], more: Mapping[str, Any], annotations: Annotations | None,
                 packer: Packer) -> list[bytes] | None:
    """What `encode_body` makes of each one's arguments, without a step of Python's for each.

    That takes equal names and types in all, which it has found right before. None: it has to look at each of them.
    """
    names, kinds = list(every[0]), list(map(type, every[0].values()))
    if annotations is None or (*names, *kinds) not in annotations.alike:
        return None
    # No dict has a name twice, so a row of all names that repeats the first one's has each one's whole
    if (list(chain.from_iterable(every)) != names * len(every)
            or list(map(type, chain.from_iterable(map(dict[str, Any].values, every)))) != kinds * len(every)):
        return None
    try:
        before: bytes = packer.pack_map_header(1 + len(more)) + packer.pack("a")
        behind = b"".join(map(packer.pack, chain.from_iterable(more.items())))
        bodies = [before + packed + behind for packed in map(packer.pack, every)]
    except _CANT:
        return None
    return bodies if max(map(len, bodies)) <= FRAME_MAX_BYTES else None


def _encode_new(job: str, arguments: Mapping[str, Any], more: Mapping[str, Any], annotations: Annotations | None,
                packer: Packer) -> bytes:
    """Of arguments that have to be looked at."""
    checked = {} if annotations is None else annotations.checked
    kinds, what = tuple(map(type, arguments.values())), f"the arguments of job {job!r}"
    try:
        data = encode({"a": arguments, **more}, what=what, packer=packer)  # first: what is too large says so, as ever
        check_plain(job, arguments, checked)
        if not _SCALARS.issuperset(kinds):
            decode(data, array_max=_ELEMENTS_MAX)
        elif annotations is not None and len(annotations.alike) < _ALIKE_MAX:
            annotations.alike.add((*arguments, *kinds))
    except (Unserialisable, CodecError):
        check_plain(job, arguments, checked)
        packed = {**_packed(job, arguments, annotations), **more}
        data = encode(packed, what=what, packer=ZonedPacker(naive=True))
    return data


def encode_instance(job: str, arguments: Mapping[str, Any], first: Mapping[str, Any], more: Mapping[str, Any],
                    annotations: Annotations, packer: Packer | None = None) -> bytes:
    """The body of an instance whose fields are not what it was made with: the node makes it of both.

    Arguments and errors are those of encode_body, and `first`: what it was made with. That is sent for a field, too,
    which can't be sent itself.
    """
    sent = dict(arguments)
    for name, value in arguments.items():
        if name in first and first[name] is not value:
            try:
                encode_body(job, {name: value}, {}, annotations)
            except InvalidArgument:
                sent[name] = first[name]
    with contextlib.suppress(Unserialisable):  # then it is made of its fields alone
        more = {**more, "i": _packed(job, first, annotations)}
    return encode_body(job, sent, more, annotations, packer)


def _packed(job: str, arguments: Mapping[str, Any], annotations: Annotations | None) -> dict[str, Any]:
    """Arguments as plain data, and what it takes to read them again."""
    known = {} if annotations is None else annotations.types
    plain: dict[str, Any] = {}
    kinds: dict[str, str] = {}
    unset: dict[str, Any] = {}
    for name, value in arguments.items():
        plain[name], kind, tree = _packed_one(job, name, value, known.get(name))
        if kind:
            kinds[name] = kind
        if tree:
            unset[name] = tree
    packer = ZonedPacker(naive=True)
    packer.pack(plain)
    found: dict[str, Any] = {"a": plain}
    if kinds:
        found["y"] = kinds
    if unset:
        found["u"] = unset
    if any(packer.zones):
        found["z"] = packer.zones
    return found


def _packed_one(job: str, name: str, value: Any, annotation: Any) -> tuple[Any, str, dict[str, Any]]:
    why = _unsendable(value, exact=True)
    if why is None:
        return value, "", _NOTHING
    if isinstance(why, Unserialisable):  # it is nested too deeply
        raise Unserialisable(f"job {job!r}: {name}{why.message.removeprefix('it')}", job=job)
    from callboard.core.defining.typedvalues import as_itself, to_plain  # noqa: PLC0415 - for such values alone

    if annotation is not None:
        try:
            return to_plain(value, annotation)
        except TypeError as error:
            why = error
    lax = _unsendable(value, exact=False)
    if lax is None:  # as ever: a tuple arrives as a list, a subclass of str as a str
        return value, "", _NOTHING
    kind = type(value).__name__
    if annotation is None and as_itself(value):
        remedy = f"annotate it ({name}: {kind}), and it arrives as it is"
    elif isinstance(lax, UnicodeEncodeError):
        remedy = f"if it is a file's name, annotate it ({name}: Path) and give a Path"
    else:
        remedy = "use plain data (numbers, strings, bytes, lists, dicts, aware datetimes), or what the job finds it by"
    raise Unserialisable(f"job {job!r}: {name} can't be sent, a {kind}: {lax if annotation is None else why}; {remedy}",
                         job=job, cause=why)


def _unsendable(value: object, *, exact: bool) -> Exception | None:
    """Why this can't be packed and read back, if it can't."""
    packer = ZonedPacker(exact=exact)
    try:
        data = encode([[value]], max_bytes=_NO_LIMIT, what="it", packer=packer)  # as deep as it is in a body
        with_zones(decode(data, max_bytes=_NO_LIMIT, array_max=_ELEMENTS_MAX), packer.zones)
    except Unserialisable as error:
        return error.cause if isinstance(error.cause, Exception) else error
    except CodecError as error:  # it was packed, and can't be read back
        return TypeError("the keys of a dict must be strings") if "map key" in error.message else error
    return None


def may_have_tags(body: bytes) -> bool:
    """False for nearly each body that has none, and without reading it."""
    return body[:3] != _PLAIN and b"\xa1t" in body


def plain_arguments(body: bytes) -> dict[str, Any] | None:
    """What `read_body` finds in a short body that has nothing but arguments, in a third of the time; else None."""
    if len(body) > _SHORT_BYTES or body[:3] != _PLAIN:
        return None
    try:  # no length in it may exceed its own, which is within all limits
        found: Any = msgpack.unpackb(body[3:], timestamp=3, ext_hook=_no_extension)
    except (ValueError, TypeError, OverflowError, RecursionError, msgpack.UnpackException):
        return None  # read_body says why
    return found if type(found) is dict else None  # pyright: ignore[reportUnknownVariableType]  # by name


def _no_extension(code: int, _data: bytes) -> object:
    raise ValueError(code)


def read_body(body: bytes) -> Body:
    """What a body holds.

    Raises:
        CodecError: Raised when it is not a body of ours.
    """
    found: object = decode(body, array_max=_ELEMENTS_MAX)
    if isinstance(found, dict):
        arguments: object = found.get("a")
        if isinstance(arguments, dict):
            return Body(arguments) if len(found) == 1 else _read_more(found, arguments)
    raise CodecError("the job's body has no arguments")


def _read_more(found: dict[str, Any], arguments: dict[str, Any]) -> Body:
    options: dict[str, Any] = {}
    for key, given in found.items():
        if given is not None and (option := _OPTIONS.get(key)) is not None:
            try:
                options[option.field] = option.check(given)
            except InvalidArgument as error:
                raise CodecError(f"the job's body has a bad option: {error}", cause=error) from error
    if _HOW.isdisjoint(found):
        return Body(arguments, options)
    by_place, types, zones, first = found.get("c", 0), found.get("y", {}), found.get("z", []), found.get("i")
    unset = found.get("u", _NOTHING)
    if not (isinstance(by_place, int) and isinstance(types, dict) and isinstance(zones, list)
            and isinstance(unset, dict)):
        raise CodecError("the job's body says how to read its arguments, and that can't be read")
    made_of = None
    if first is not None:
        if not isinstance(first, dict) or not isinstance(first.get("a"), dict):
            raise CodecError("the job's body says what the job was made of, and that can't be read")
        made_of = _read_more({key: first[key] for key in ("y", "u", "z") if key in first}, first["a"])
    return Body(with_zones(arguments, zones) if zones else arguments, options, by_place,
                {str(name): str(kind) for name, kind in types.items()}, made_of,
                inputs_of(found["r"]) if "r" in found else _NO_INPUTS, unset)


def decode_body(body: bytes) -> tuple[dict[str, Any], dict[str, str]]:
    """Arguments and headers of a body. Raises as read_body."""
    found = read_body(body)
    return found.arguments, found.options.get("headers", {})
