"""The bodies of events as providers send them, and the requests by which providers test an address."""

from __future__ import annotations

import re
from email.message import Message
from email.parser import HeaderParser
from email.utils import collapse_rfc2231_value
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import parse_qsl

from starlette.responses import JSONResponse, PlainTextResponse, Response

from callboard.api.json_input import parse_json
from callboard.api.problems import Refusal

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from starlette.requests import Request

FORM: Final = "application/x-www-form-urlencoded"
MULTIPART: Final = "multipart/form-data"
TEXT_TYPES: Final = ("text/plain", "text/xml", "application/xml")
_FORM_MAX_BYTES: Final = 256 << 10  # an event's 64 KiB, with each byte escaped
_PART_HEAD_MAX_BYTES: Final = 2_000
_CHARSETS: Final = ("utf-8", "utf8", "us-ascii", "iso-8859-1", "windows-1252")
_CHARSET_FIELD: Final = re.compile(rb"(?:^|&)charset=(windows-1252|iso-8859-1)(?:&|$)", re.IGNORECASE)
_JSON: Final = re.compile(rb'\s*+(?:[\[{"]|(?:true|false|null|-?(?:0|[1-9]\d*+)(?:\.\d++)?(?:[eE][-+]?\d++)?)\s*+\Z)')
_PING_HEADERS: Final = {
    "x-github-event": "ping",
    "x-event-key": "diagnostics:ping",
    "x-goog-resource-state": "sync",
    "twitch-eventsub-message-type": "revocation",
}


def event_value(content_type: str, body: bytes) -> Any:
    """Return the value that the job receives. Raises Refusal."""
    if not body.strip():
        return None
    header = Message()
    header["content-type"] = content_type[:_PART_HEAD_MAX_BYTES] or "application/json"
    media_type = header.get_content_type()
    # `curl -d` labels JSON as a form, and `fetch` as text.
    if _JSON.match(body) or not (media_type in (FORM, MULTIPART, *TEXT_TYPES) or media_type.endswith("+xml")):
        return parse_json(body)
    if len(body) > _FORM_MAX_BYTES:
        raise Refusal(413, "PayloadTooLarge", "an event has up to 64 KiB: pass a reference to the data")
    try:
        if media_type == MULTIPART:
            return _by_name(_parts(body, header.get_boundary("")))
        return _by_name(_form(body, header)) if media_type == FORM else body.decode(_charset(header))
    except ValueError as error:
        raise Refusal(400, "InvalidBody", f"the body is neither JSON nor valid as {media_type}: {error}") from error


def _charset(header: Message, default: str = "utf-8") -> str:
    if (charset := header.get_content_charset(default)) not in _CHARSETS:
        raise ValueError(f"its charset must be one of {', '.join(_CHARSETS)}")
    return charset


def _form(body: bytes, header: Message) -> list[tuple[str, str]]:
    if b"=" not in body:  # such as `curl -d False`, which must not arrive as a true value
        raise ValueError("a field is written as name=value")
    declared = _CHARSET_FIELD.search(body)  # PayPal names it in a field
    charset = _charset(header, declared[1].decode().lower() if declared else "utf-8")
    return parse_qsl(body.decode(charset), keep_blank_values=True, encoding=charset, errors="strict")


def _parts(body: bytes, boundary: str) -> Iterator[tuple[str, Any]]:
    _, *parts = (b"\r\n" + body).split(b"\r\n--" + boundary.encode())
    if not (boundary and parts and parts.pop().startswith(b"--")):
        raise ValueError("it must end with the boundary that its Content-Type names")
    for part in parts:
        head, separator, content = part.partition(b"\r\n\r\n")
        if not separator or len(head) > _PART_HEAD_MAX_BYTES:
            raise ValueError(f"each part begins with headers of up to {_PART_HEAD_MAX_BYTES:,} bytes")
        header = HeaderParser().parsestr(head.decode().lstrip())
        name = collapse_rfc2231_value(header.get_param("name", "", "content-disposition"))
        if (filename := header.get_filename()) is None:
            yield name, content.decode(_charset(header))
        else:
            yield name, {"filename": filename, "content_type": header.get_content_type(), "content": content}


def _by_name(fields: Iterable[tuple[str, Any]]) -> dict[str, Any]:
    values: dict[str, list[Any]] = {}
    for name, value in fields:
        values.setdefault(name, []).append(value)
    return {name: some if len(some) > 1 else some[0] for name, some in values.items()}


def is_probe(request: Request) -> bool:
    """Return whether a request other than a POST tests the address."""
    return request.method == "HEAD" or (request.method == "GET" and "hub.challenge" in request.query_params)


def ping_response(request: Request, value: object) -> Response | None:
    """Return the response to a provider's test, or None if this is an event. Raises Refusal."""
    if (challenge := _challenge(request, value)) is not None:
        return PlainTextResponse(challenge)
    if (secret := request.headers.get("x-hook-secret")) and not value:  # Asana
        return JSONResponse({"accepted": False}, headers={"X-Hook-Secret": secret})
    match value:
        case [{"eventType": "Microsoft.EventGrid.SubscriptionValidationEvent", "data": {"validationCode": str(code)}}]:
            return JSONResponse({"accepted": False, "validationResponse": code})
        case {"event": "endpoint.url_validation"} | {"Type": "SubscriptionConfirmation", "SubscribeURL": _}:
            raise Refusal(
                422,
                "UnsupportedHandshake",
                "this verification needs your secret or a call to the provider: "
                "receive the webhook in your own application, and pass it on with queue.send",
            )
        case {"ssl_check": "1"} | {"zen": _, "hook_id": _} | {"type": "v2.core.event_destination.ping"}:
            is_ping = True  # Slack, GitHub, Stripe
        case {"events": []} if "x-hook-signature" in request.headers:
            is_ping = True  # Asana's heartbeat
        case {"type": "app_rate_limited", "api_app_id": _}:
            is_ping = True  # Slack's notice about the subscription
        case _:
            is_ping = is_probe(request) or any(request.headers.get(name) == one for name, one in _PING_HEADERS.items())
    return JSONResponse({"accepted": False}) if is_ping else None


def _challenge(request: Request, value: object) -> str | None:
    """Return the text that Slack, Twitch, Meta or Microsoft Graph expects back."""
    match value:
        case {"type": "url_verification", "challenge": str(text)} | {
            "subscription": {"status": "webhook_callback_verification_pending"},
            "challenge": str(text),
        }:
            return text
        case _:
            return request.query_params.get("hub.challenge" if request.method == "GET" else "validationToken")
