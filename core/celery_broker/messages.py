"""A task's message as a job's arguments: `args`, `kwargs`, and the rest under `celery`.

A JSON body is stored as plain data, so that people can read, mask and edit it. Any other stays bytes, which only
Celery decodes. A body that does not fit is replaced by the argument `large_body`; see `large_messages.py`.
"""

from __future__ import annotations

import ast
import json
import zlib
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.body import read_body
from callboard.core.celery_broker.names import job_id_of
from callboard.core.codec import FRAME_MAX_BYTES, encode
from callboard.core.errors import CodecError, PayloadTooLarge, Unserialisable

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.core.records import JobRecord

BODY_MAX_BYTES: Final = 64 << 20
"""The limit of a message's body before compression."""
_PARTS_MAX: Final = 256
_JSON: Final = "application/json"
_REPR_MAX: Final = 2_000
_NOT_SHOWN: Final = ("task", "argsrepr", "kwargsrepr", "origin", "ignore_result")
_NO_CANVAS: Final = dict.fromkeys(("callbacks", "errbacks", "chain", "chord"))
_HEADERS: Final[dict[str, Any]] = {
    "lang": "py",
    "retries": 0,
    "ignore_result": False,
    "replaced_task_nesting": 0,
    "argsrepr": "()",
    "kwargsrepr": "{}",
    **dict.fromkeys(("shadow", "eta", "expires", "group", "group_index", "parent_id", "stamped_headers")),
}
"""Usual values, which are not stored."""


class BodyReference(NamedTuple):
    """The name of a large body's entries, and their number."""

    name: str
    parts: int


class Message(NamedTuple):
    """A message of Celery's protocol 2.

    Attributes:
        headers: Plain data, like `properties`.
        properties: `delivery_tag` identifies the message: one that is sent again with the same tag makes no new job.
        has_types: Headers or properties contain kombu's JSON encoding of dates, UUIDs or the like.
        sent_s: The sender's time, in seconds since 1970.
        is_forwarded: A node has sent it again, with the job options that its sender did not know.
        revoked: "revoked" or "terminated" if a node is only to report that to Celery.
        large_body: Set while the body is not loaded, and `body` is empty.
    """

    body: bytes
    content_type: str
    content_encoding: str
    headers: dict[str, Any]
    properties: dict[str, Any]
    has_types: bool = False
    sent_s: float = 0.0
    is_forwarded: bool = False
    revoked: str = ""
    large_body: BodyReference | None = None

    @property
    def task(self) -> str:
        """The task's name."""
        return str(self.headers["task"])

    @property
    def task_id(self) -> str:
        """The task's id, which its retries share."""
        return str(self.headers["id"])

    @property
    def delivery_tag(self) -> str:
        """The message's identity."""
        return str(self.properties.get("delivery_tag"))

    def with_properties(self, **properties: Any) -> Message:
        """Return a copy with these properties replaced."""
        return self._replace(properties={**self.properties, **properties})

    def redelivered(self) -> Message:
        """Return a copy that says that it was delivered before."""
        return self.with_properties(delivery_info={**self.properties.get("delivery_info", {}), "redelivered": True})


_DEFAULTS: Final[dict[str, Any]] = {"content_type": _JSON, "content_encoding": "utf-8", **Message._field_defaults}
del _DEFAULTS["large_body"]  # as an argument of its own, it keeps nodes that don't know it from running the job


def check_size(message: Message) -> None:
    """Raise PayloadTooLarge if a message can't be sent."""
    if len(message.body) > BODY_MAX_BYTES:
        raise PayloadTooLarge(
            f"the message of task {message.task!r} has {len(message.body):,} bytes, the limit is "
            f"{BODY_MAX_BYTES:,}; store the data elsewhere and pass a reference"
        )


def encode_message(message: Message, more: Mapping[str, Any]) -> bytes:
    """Return a job's body, with `more` beside its arguments. Raises PayloadTooLarge."""
    rest = {name: value for name, default in _DEFAULTS.items() if (value := getattr(message, name)) != default}
    rest["headers"] = {name: value for name, value in message.headers.items() if _HEADERS.get(name, ...) != value}
    rest["properties"] = message.properties
    more = {**more, "t": [job_id_of(message.task_id)]}
    what = f"the message of task {message.task!r}"
    check_size(message)
    match _parse(message.body):
        case [list(args), dict(kwargs), canvas]:
            celery = rest if canvas == _NO_CANVAS else {**rest, "canvas": canvas}
            with suppress(Unserialisable, PayloadTooLarge):  # such as an integer beyond 64 bits
                return encode({"a": {"args": args, "kwargs": kwargs, "celery": celery}, **more}, what=what)
        case _:
            pass
    preview = {name: _literal(message.headers.get(f"{name}repr")) for name in ("args", "kwargs")}
    arguments: dict[str, Any] = {"preview": preview, "celery": rest}
    if message.large_body is not None:
        arguments["large_body"] = list(message.large_body)
    elif len(message.body) > FRAME_MAX_BYTES // 2:
        rest["compressed_body"] = _compress_to_fit(message.body, what)
    else:
        rest["body"] = message.body
    return encode({"a": arguments, **more}, what=what)


def _compress_to_fit(body: bytes, what: str) -> bytes:
    """Compress a body. Raises PayloadTooLarge as soon as it is too large for a job."""
    compressor, data = zlib.compressobj(), b""
    for start in range(0, len(body), FRAME_MAX_BYTES):
        data += compressor.compress(body[start : start + FRAME_MAX_BYTES])
        if len(data) > FRAME_MAX_BYTES:
            raise PayloadTooLarge(f"{what} does not fit into a job")
    return data + compressor.flush()


def decompress(data: bytes) -> bytes:
    """Return a compressed body, cut at the limit. Raises CodecError."""
    try:
        return zlib.decompressobj().decompress(data, BODY_MAX_BYTES)
    except zlib.error as error:
        raise CodecError(f"the body of the task's message is invalid: {error!r}", cause=error) from error


def _parse(body: bytes) -> object:
    """Return a body as plain data if that gives the same bytes again, else None."""
    if body.startswith(b"[[") and len(body) <= FRAME_MAX_BYTES:
        with suppress(ValueError, RecursionError):
            if json.dumps(parsed := json.loads(body.decode())).encode() == body:
                return parsed
    return None


def _literal(text: object) -> object:
    """Return the plain data that Celery's short text of arguments shows, or None if it shows anything else."""
    if isinstance(text, str) and len(text) <= _REPR_MAX and "\\" not in text:  # an invalid escape would warn
        with suppress(ValueError, SyntaxError, TypeError, RecursionError, MemoryError, Unserialisable):
            encode(plain := json.loads(json.dumps(ast.literal_eval(text))))
            return plain
    return None


def decode_message(arguments: Mapping[str, Any]) -> Message:
    """Return the message in a job's arguments. Raises CodecError."""
    match arguments:
        case {"celery": {"headers": {"task": str(), "id": _} as headers, "properties": dict(properties)} as rest}:
            fields = {name: rest.get(name, default) for name, default in _DEFAULTS.items()}
            reference = _reference(arguments.get("large_body"))
            body = b"" if reference else _body(arguments, rest)
            return Message(body, headers={**_HEADERS, **headers}, properties=properties, large_body=reference, **fields)
        case _:
            raise CodecError("the job has no message of Celery")


def _reference(stored: object) -> BodyReference | None:
    match stored:
        case None:
            return None
        case [str(name), int(parts)] if 0 < parts <= _PARTS_MAX:
            return BodyReference(name, parts)
        case _:
            raise CodecError("the reference to the body of the task's message is invalid")


def _body(arguments: Mapping[str, Any], rest: Mapping[str, Any]) -> bytes:
    try:
        if isinstance(body := rest.get("body"), bytes):
            return body
        if "compressed_body" in rest:
            return decompress(rest["compressed_body"])
        return json.dumps([arguments["args"], arguments["kwargs"], rest.get("canvas", _NO_CANVAS)]).encode()
    except (KeyError, TypeError, ValueError) as error:
        raise CodecError(f"the body of the task's message is invalid: {error!r}", cause=error) from error


def summary(rest: Mapping[str, Any]) -> dict[str, Any]:
    """Return what a reader may see of the argument `celery`: no body, and no text that repeats the arguments."""
    headers = rest["headers"]
    shown = {
        name: value
        for name, value in headers.items()
        if name not in _NOT_SHOWN and value not in ({}, [None, None], headers.get("id"))
    }
    return shown | {name: rest[name] for name in ("content_type", "canvas", "revoked") if name in rest}


def message_of(job: JobRecord) -> Message | None:
    """Return a job's message, or None if it is not a task of Celery or can't be read."""
    try:
        return decode_message(read_body(job.body).arguments)
    except CodecError:
        return None
