"""Job bodies: the arguments and options that only the executing node reads, as msgpack. Opaque to stores.

Plain arguments are `{"a": {name: value}}`. Everything else has its own key, and unknown keys are ignored:

| key | content |
|---|---|
| `c` | the number of positional arguments of a function under a decorator (`Callee.bind`) |
| `y` | the types into which arguments are restored from plain data, by argument |
| `u` | the unset fields of pydantic models among them (`core/definitions/typed_values.py`) |
| `z` | the time zones of the arguments' datetimes, in order |
| `i` | a Job's constructor arguments, as a nested body, if its `__post_init__` changed them |
| `r` | arguments that are results of workflow steps (`core/definitions/inputs.py`) |
| `p` | a Celery or Django task's positional parameter names, by which `args` are masked |
| `f` | the job is a fork (`core/durable/restarts.py`) |
| `L` | the costs under its limit keys, where they are not 1 |
| `P` | the pauses before its retries, in seconds, if `retry_after` is a list |
| `T` | a workflow's encrypted tags (`backends/store/encrypted.py`) |

The rest are options (`core/definitions/options.py`).
"""

from __future__ import annotations

import contextlib
from itertools import chain
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgpack

from callboard.core.codec import FRAME_MAX_BYTES, SMALL, decode, encode, refuse_huge
from callboard.core.definitions.annotations import AS_ANNOTATED, check_plain
from callboard.core.definitions.inputs import Input, inputs_of
from callboard.core.definitions.options import CARRIED, JobOptions, retry_delays_of
from callboard.core.definitions.time_zones import ZonedPacker, with_zones
from callboard.core.errors import CodecError, InvalidArgument, Unserialisable
from callboard.core.storage.key_spec import Tenant, costs_of, keys_of, merge_costs

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from msgpack import Packer

    from callboard.core.definitions.job_annotations import JobAnnotations

_SCALARS: Final = frozenset({type(None), bool, int, float, str, bytes})
"""Types that always decode once encoded. Others, such as dicts, have to be checked."""
_ELEMENTS_MAX: Final = 1 << 20  # an element takes at least a byte, so the byte limit is reached first
_DECODING_KEYS: Final = frozenset("cyuzir")
_OPTIONS: Final = {option.body: option for option in CARRIED}
_NO_LIMIT: Final = 1 << 40  # for a part; the whole body is limited
_ENCODE_ERRORS: Final = (TypeError, ValueError, OverflowError)
"""The errors that msgpack raises for values that it can't encode."""
_PLAIN: Final = b"\x81\xa1a"
"""The prefix of a body whose only key is `a`."""
_SHORT_BYTES: Final = 1_000  # too short to exceed msgpack's nesting limit
_NOTHING: Final[dict[str, Any]] = {}
_NO_INPUTS: Final[dict[str, Input]] = {}


class Body(NamedTuple):
    """A decoded job body.

    Attributes:
        arguments: Plain data, with datetimes in their time zones.
        options: The options that only the node reads, by field name.
        by_place: The number of positional arguments; see `Callee.bind`.
        types: The type of each argument that is not plain data.
        first: The job's constructor arguments, if they differed.
        inputs: Arguments still to be loaded from step results, by name.
        unset: The unset fields of each argument that has any.
    """

    arguments: dict[str, Any]
    options: dict[str, Any] = _NOTHING
    by_place: int = 0
    types: dict[str, str] = _NOTHING
    first: Body | None = None
    inputs: dict[str, Input] = _NO_INPUTS
    unset: dict[str, Any] = _NOTHING


def body_packer() -> msgpack.Packer:
    """Create a packer for encoding many bodies in one thread."""
    return msgpack.Packer(strict_types=True, **SMALL)


def carried(options: JobOptions) -> dict[str, Any]:
    """Return the options that are stored in a job's body, under their body keys."""
    found = {option.body: _plain(value) for option in CARRIED if (value := getattr(options, option.field)) is not None}
    if options.retry_delays_s:
        found["P"] = list(options.retry_delays_s)
    if options.holds:
        found["H"] = True
    return {**found, "L": dict(merge_costs(options.costs))} if options.costs else found


def _plain(value: Any) -> Any:
    if isinstance(value, Tenant):
        return [value.name, value.weight]
    return list(value) if isinstance(value, tuple) else value  # pyright: ignore[reportUnknownArgumentType, reportUnknownVariableType]


def encode_body(
    job: str,
    arguments: Mapping[str, Any],
    more: Mapping[str, Any],
    annotations: JobAnnotations | None = None,
    packer: Packer | None = None,
) -> bytes:
    """Encode a job's body.

    Args:
        job: The job's name.
        arguments: Its arguments by name.
        more: Further body entries by key.
        annotations: The annotations of its function or class, if known.
        packer: A packer from `body_packer`. Defaults to a new one.

    Raises:
        InvalidArgument: An argument has the wrong type, and can't be converted.
        Unserialisable: An argument would not survive the round trip. The message names it.
        PayloadTooLarge: The body exceeds 1 MiB.
    """
    if packer is None:
        packer = body_packer()
    choices = None if annotations is None else annotations.alike.get((*arguments, *map(type, arguments.values())))
    for name, allowed in choices or ():
        if arguments[name] not in allowed:
            choices = None
    if choices is not None:
        try:
            data: bytes = packer.pack({"a": arguments, **more})
        except _ENCODE_ERRORS:
            pass  # the slow path below names the bad argument
        else:
            if len(data) <= FRAME_MAX_BYTES:
                return data
    return _encode_new(job, arguments, more, annotations, packer)


def encode_alike(
    every: Sequence[dict[str, Any]], more: Mapping[str, Any], annotations: JobAnnotations | None, packer: Packer
) -> list[bytes] | None:
    """Encode many bodies as `encode_body` would, without its per-job overhead.

    All must have the same argument names and types, in a combination that was validated before. Otherwise return None,
    and the caller must encode them one by one.
    """
    names, kinds = list(every[0]), list(map(type, every[0].values()))
    if annotations is None or (choices := annotations.alike.get((*names, *kinds))) is None:
        return None
    # A dict has no duplicate keys, so if all names in sequence repeat the first dict's, every dict has exactly those
    if list(chain.from_iterable(every)) != names * len(every) or list(
        map(type, chain.from_iterable(map(dict[str, Any].values, every)))
    ) != kinds * len(every):
        return None
    if not all(allowed.issuperset(map(itemgetter(name), every)) for name, allowed in choices):
        return None
    try:
        before: bytes = packer.pack_map_header(1 + len(more)) + packer.pack("a")
        behind = b"".join(map(packer.pack, chain.from_iterable(more.items())))
        bodies = [before + packed + behind for packed in map(packer.pack, every)]
    except _ENCODE_ERRORS:
        return None
    return bodies if max(map(len, bodies)) <= FRAME_MAX_BYTES else None


def _encode_new(
    job: str, arguments: Mapping[str, Any], more: Mapping[str, Any], annotations: JobAnnotations | None, packer: Packer
) -> bytes:
    """Validate and encode arguments that can't take the fast path."""
    checked = {} if annotations is None else annotations.checked
    what = f"the arguments of job {job!r}"
    has_parts = not _SCALARS.issuperset(map(type, arguments.values()))
    ruled = annotations if annotations is not None and annotations.rules else None
    is_plain = ruled is not None and ruled.are_plain(arguments)
    if has_parts and not is_plain:
        refuse_huge(arguments, what)
    if ruled is not None and not is_plain and (converted := ruled.pushed(job, arguments)):
        check_plain(job, arguments, checked)
        packed = {**_packed(job, arguments, annotations, converted), **more}
        return encode(packed, what=what, packer=ZonedPacker(naive=True))
    try:
        # First, so that excess size is reported. The depth of plain arguments has been checked.
        data = encode({"a": arguments, **more}, what=what, packer=packer, flat=is_plain)
        check_plain(job, arguments, checked)
        if has_parts:
            if not is_plain:
                decode(data, array_max=_ELEMENTS_MAX)
        elif annotations is not None:
            annotations.remember(arguments)
    except Unserialisable, CodecError:
        check_plain(job, arguments, checked)
        packed = {**_packed(job, arguments, annotations), **more}
        data = encode(packed, what=what, packer=ZonedPacker(naive=True))
    return data


def encode_instance(
    job: str,
    arguments: Mapping[str, Any],
    first: Mapping[str, Any],
    more: Mapping[str, Any],
    annotations: JobAnnotations,
    packer: Packer | None = None,
) -> bytes:
    """Encode a Job instance whose fields differ from its constructor arguments. The node rebuilds it from both.

    `first` has the constructor arguments, which also stand in for fields that can't be serialised. The other arguments
    and the errors are those of `encode_body`.
    """
    sent = dict(arguments)
    for name, value in arguments.items():
        if name in first and first[name] is not value:
            try:
                encode_body(job, {name: value}, {}, annotations)
            except InvalidArgument:
                sent[name] = first[name]
    with contextlib.suppress(Unserialisable):  # then it is rebuilt from its fields alone
        more = {**more, "i": _packed(job, first, annotations)}
    return encode_body(job, sent, more, annotations, packer)


def _packed(
    job: str, arguments: Mapping[str, Any], annotations: JobAnnotations | None, converted: Mapping[str, Any] = _NOTHING
) -> dict[str, Any]:
    """Convert arguments to plain data, plus the metadata needed to restore them, or their `converted` forms."""
    known = {} if annotations is None else annotations.types
    plain: dict[str, Any] = {}
    kinds: dict[str, str] = {}
    unset: dict[str, Any] = {}
    for name, value in arguments.items():
        if name in converted:
            plain[name], kind, tree = _packed_converted(job, name, value, converted[name], known[name])
        else:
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


def _packed_converted(
    job: str, name: str, value: Any, converted: Any, annotation: Any
) -> tuple[Any, str, dict[str, Any]]:
    """Pack a container as converted, so that its defaults are made once, and text or a number as it was pushed.

    Keys are made of the latter, and must not depend on whether a producer has the job's code, or converts.
    """
    if type(value) in _SCALARS:
        _packed_one(job, name, value, None)  # refuses a number that is too large
    else:
        try:
            return _packed_one(job, name, converted, annotation)
        except Unserialisable:  # such as a list of a union that msgspec can't tell apart
            if _unsendable(value, exact=False) is not None:
                raise
    return value, AS_ANNOTATED, _NOTHING


def _packed_one(job: str, name: str, value: Any, annotation: Any) -> tuple[Any, str, dict[str, Any]]:
    why = _unsendable(value, exact=True)
    if why is None:
        return value, "", _NOTHING
    if isinstance(why, Unserialisable):  # it is nested too deeply
        raise Unserialisable(f"job {job!r}: {name}{why.message.removeprefix('it')}", job=job)
    from callboard.core.definitions.typed_values import as_itself, to_plain  # noqa: PLC0415 - only needed for such values

    if annotation is not None:
        try:
            return to_plain(value, annotation)
        except TypeError as error:
            why = error
    lax = _unsendable(value, exact=False)
    if lax is None:  # a tuple arrives as a list, a subclass of str as a str
        return value, "", _NOTHING
    kind = type(value).__name__
    if annotation is None and as_itself(value):
        remedy = f"annotate it ({name}: {kind}), with {kind} imported outside `if TYPE_CHECKING:`"
    elif isinstance(lax, UnicodeEncodeError):
        remedy = f"if it is a file's name, annotate it ({name}: Path) and give a Path"
    else:
        remedy = "use plain data (numbers, strings, bytes, lists, dicts, aware datetimes), or what the job finds it by"
    raise Unserialisable(
        f"job {job!r}: {name} can't be sent, a {kind}: {lax if annotation is None else why}; {remedy}",
        job=job,
        cause=why,
    )


def _unsendable(value: object, *, exact: bool) -> Exception | None:
    """Return the error that prevents a value's round trip, or None."""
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
    """Check cheaply, without decoding, whether a body may have tags. False positives are rare."""
    return body[:3] != _PLAIN and b"\xa1t" in body


def with_tags(body: bytes, tags: Sequence[str]) -> bytes:
    """Return a body that this process has encoded, with these tags in place of its own. Raises PayloadTooLarge."""
    return encode({**msgpack.unpackb(body), "t": list(tags)}, what="a job with its parent's tags", flat=True)


def with_options(body: bytes, options: JobOptions) -> bytes:
    """Return a valid body with these options in place of those that it carries. Raises PayloadTooLarge."""
    kept = {
        key: value for key, value in msgpack.unpackb(body).items() if key not in _OPTIONS and key not in {"L", "P", "H"}
    }
    return encode({**kept, **carried(options)}, what="a job with its options", flat=True)


def as_fork(body: bytes) -> bytes:
    """Return a valid body with the flag of a fork. Raises PayloadTooLarge."""
    return encode({**msgpack.unpackb(body), "f": True}, what="a fork", flat=True)


def is_fork(body: bytes) -> bool:
    """Return True if a valid body has the flag of a fork."""
    return "f" in msgpack.unpackb(body)


def retry_delays_in(body: bytes) -> tuple[float, ...] | None:
    """Return the list of pauses in a body. None if it has none, or is malformed."""
    if b"\xa1P" not in body:  # its key; spares other jobs the decoding
        return None
    try:
        return read_body(body).options.get("retry_delays_s")
    except CodecError:
        return None


def plain_arguments(body: bytes) -> dict[str, Any] | None:
    """Decode a short body that has only arguments, three times as fast as `read_body`. Return None for others."""
    if len(body) > _SHORT_BYTES or body[:3] != _PLAIN:
        return None
    try:  # msgpack bounds each length by the input's size, which is within all limits
        found: Any = msgpack.unpackb(body[3:], timestamp=3, ext_hook=_no_extension)
    except ValueError, TypeError, OverflowError, RecursionError, msgpack.UnpackException:
        return None  # read_body reports the error
    return found if type(found) is dict else None  # pyright: ignore[reportUnknownVariableType]  # by name


def _no_extension(code: int, _data: bytes) -> object:
    raise ValueError(code)


def read_body(body: bytes) -> Body:
    """Decode a body.

    Raises:
        CodecError: The body is malformed.
    """
    found: object = decode(body, array_max=_ELEMENTS_MAX)
    if isinstance(found, dict):
        arguments: object = found.get("a")
        if isinstance(arguments, dict):
            return Body(arguments) if len(found) == 1 else _read_more(found, arguments)
    raise CodecError("the job's body has no arguments")


def _read_more(found: dict[str, Any], arguments: dict[str, Any]) -> Body:
    options: dict[str, Any] = {"holds": True} if found.get("H") is True else {}
    for key, given in found.items():
        try:
            if given is not None and (option := _OPTIONS.get(key)) is not None:
                options[option.field] = option.check(given)
            elif key == "L" and keys_of(given):
                options["costs"] = costs_of(given)
            elif key == "P":
                options["retry_delays_s"] = retry_delays_of(given)
        except InvalidArgument as error:
            raise CodecError(f"the job's body has a bad option: {error}", cause=error) from error
    if _DECODING_KEYS.isdisjoint(found):
        return Body(arguments, options)
    by_place, types, zones, first = found.get("c", 0), found.get("y", {}), found.get("z", []), found.get("i")
    unset = found.get("u", _NOTHING)
    if not (
        isinstance(by_place, int) and isinstance(types, dict) and isinstance(zones, list) and isinstance(unset, dict)
    ):
        raise CodecError("the job's body says how to read its arguments, and that can't be read")
    made_of = None
    if first is not None:
        if not isinstance(first, dict) or not isinstance(first.get("a"), dict):
            raise CodecError("the job's body says what the job was made of, and that can't be read")
        made_of = _read_more({key: first[key] for key in ("y", "u", "z") if key in first}, first["a"])
    return Body(
        with_zones(arguments, zones) if zones else arguments,
        options,
        by_place,
        {str(name): str(kind) for name, kind in types.items()},
        made_of,
        inputs_of(found["r"]) if "r" in found else _NO_INPUTS,
        unset,
    )


def decode_body(body: bytes) -> tuple[dict[str, Any], dict[str, str]]:
    """Return a body's arguments and headers. Raises as `read_body` does."""
    found = read_body(body)
    return found.arguments, found.options.get("headers", {})
