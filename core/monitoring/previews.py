"""Previews of any value: plain data of a bounded size, with secrets masked by their names."""

from __future__ import annotations

import json
import re
from contextlib import suppress
from datetime import date, time, timedelta
from enum import Enum
from functools import lru_cache
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from callboard.core.monitoring.search import is_named
from callboard.core.text.printable import json_text, storable

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

MASK: Final = "***"
MASKED: Final = (
    "*password*",
    "*passwd*",
    "*passphrase*",
    "*secret*",
    "*token",
    "*api_key",
    "*apikey",
    "*private_key",
    "*privatekey",
    "*credentials",
    "authorization",
    "proxy_authorization",
    "cookie",
    "set_cookie",
)
"""Names of arguments, headers and fields that are masked by default. The setting `web_masks` adds more."""
CUT: Final = "…"
ARGUMENTS_MAX: Final = 500
"""About the characters that are kept of all arguments of a step."""
_NAMES_MAX: Final = 12
_NAME_MAX: Final = 200
_DEPTH_MAX: Final = 12
_ITEM_COST: Final = 4
_INT_BITS: Final = 63
_PASSWORD_MAX: Final = 2_000
_TEXT_END: Final = r'"[,}\]]'
"""Where a text ends in compact JSON."""
_URL_PASSWORD: Final = re.compile(
    rf"(://[^/\s:@]{{0,{_NAME_MAX}}}:)(?!\d+\?\w+=)(?:(?!{_TEXT_END})[^/\s]){{1,{_PASSWORD_MAX}}}@"
)
"""A port that a query follows is no password."""
_OPTION_NAME: Final = re.compile(rf"(?<![\w-])([\w-]{{1,{_NAME_MAX}}})=(?!=)")
_QUOTED: Final = r"""'[^']{0,4000}'|"[^"]{0,4000}\""""
_CALLED: Final = rf"[\w.\[\]]{{1,{_NAME_MAX}}}+\("
_CALL: Final = rf"""{_CALLED}(?:{_QUOTED}|[^()'"]|\([^()]{{0,500}}\)){{0,500}}+\)(?:\.\w+\(\))?(?![^\s,)])"""
_OPTION_VALUE: Final = re.compile(
    rf"[bfru]{{0,2}}(?:{_QUOTED})|{_CALL}|\{{[^}}]{{0,4000}}\}}|"
    rf"""(?:(?!{_TEXT_END}|,[\w-]{{1,{_NAME_MAX}}}=)[^\s&;])+(?<![,)'"])"""
)
"""A value in quotes, in a call such as `SecretStr("...")` or in ODBC's braces. Or else a word, without punctuation."""
_FRAME: Final = re.compile(r'^([ |]{0,200})File "[^\n]*", line \d+[^\n]*(?:\n\1  [^\n]*)+', re.MULTILINE)
"""A frame of a traceback, with its lines of code."""
_KEYWORD: Final = re.compile(rf"""[(,\n][ |]*\w+=(?!(?:{_CALLED}[^)'"]{{0,500}}+|[a-z]{{0,2}})['"])""")
_QUOTED_FIELD: Final = re.compile(
    rf"""(?P<start>['"](?P<name>[\w-]{{1,{_NAME_MAX}}})['"]: ?b?(?P<quote>['"]))(?:\\.|[^\\\n]){{0,4000}}?(?P=quote)"""
)
"""A text in a printed dict, or in JSON that is part of a sentence."""
_PRINTABLE: Final = frozenset({"UUID", "Decimal", "PosixPath", "WindowsPath"})


def patterns_with(names: Iterable[str]) -> tuple[str, ...]:
    """Return the built-in names of secrets and the user's. One text may have several, with commas or spaces between."""
    texts = [names] if isinstance(names, str) else names
    return (*MASKED, *(word for text in texts for word in text.replace(",", " ").split()))


def is_secret(name: object, patterns: tuple[str, ...]) -> bool:
    """Return True if a value of this name is masked."""
    text = name[:_NAME_MAX].decode(errors="replace") if isinstance(name, bytes) else name
    return isinstance(text, str) and _is_named(text[:_NAME_MAX], patterns)


_is_named = lru_cache(maxsize=4_096)(is_named)  # a search asks about the same few names for each job


def without_passwords(text: str, patterns: tuple[str, ...] = MASKED) -> str:
    """Mask the passwords of URLs, and secrets written as `name=value` or `"name": "value"`.

    The former is found in a URL's query or a driver's DSN. Without patterns, nothing is masked.
    """
    if not patterns:
        return text
    if "://" in text:
        text = _URL_PASSWORD.sub(rf"\1{MASK}@", text)
    text = _QUOTED_FIELD.sub(
        lambda field: field["start"] + MASK + field["quote"] if is_secret(field["name"], patterns) else field[0], text
    )
    if "=" not in text:
        return text
    parts: list[str] = []
    copied, names = 0, (*patterns, "pwd")  # ODBC's name; that of a field is mostly a directory
    code = _expressions_in(text)
    for option in _OPTION_NAME.finditer(text):
        is_due = option.start() >= copied and option.end() not in code and is_secret(option[1], names)
        if is_due and (value := _OPTION_VALUE.match(text, option.end())):
            parts += text[copied : value.start()], MASK
            copied = value.end()
    return "".join(parts) + text[copied:]


def _expressions_in(text: str) -> set[int]:
    """Return where the values of keyword arguments begin in the code that tracebacks show, but for literal strings."""
    frames = _FRAME.finditer(text) if 'File "' in text else ()
    return {keyword.end() for frame in frames for keyword in _KEYWORD.finditer(text, *frame.span())}


def has_mask(text: str) -> bool:
    """Return True if MASK is the text, or stands where an address or JSON has a secret."""
    return text == MASK or any(form in text for form in (f":{MASK}@", f"={MASK}", f'"{MASK}"', f"'{MASK}'"))


def preview(value: object, limit: int, patterns: tuple[str, ...] = MASKED) -> Any:
    """Return a copy of about `limit` characters. An object that is not data is shown by its class, never its repr."""
    return _Previewer(limit, patterns).copy(value, 0)


def preview_arguments(arguments: Mapping[str, object]) -> dict[str, Any]:
    """Return the short form of a call's arguments. Each gets its share of the room."""
    shown = dict(islice(arguments.items(), _NAMES_MAX))
    found: dict[str, Any] = {}
    for name, value in shown.items():
        found |= preview({name: value}, len(name[:_NAME_MAX]) + ARGUMENTS_MAX // len(shown))
    return found | ({CUT: f"{len(arguments) - len(shown):,} more"} if len(arguments) > len(shown) else {})


class _Previewer:
    def __init__(self, limit: int, patterns: tuple[str, ...]) -> None:
        self._left, self._patterns = limit, patterns

    def copy(self, value: Any, depth: int) -> Any:
        self._left -= _ITEM_COST
        kind: Any = type(value)  # not isinstance: that would evaluate a lazy object
        if value is None or kind in (bool, float) or (kind is int and value.bit_length() <= _INT_BITS):
            return value
        if depth > _DEPTH_MAX:
            return CUT
        if issubclass(kind, str | date | time | timedelta | Enum) or kind.__name__ in _PRINTABLE:
            return self._text(str(value), depth)
        if (fields := _fields_of(value, kind)) is not None:
            return self._dict(fields, depth + 1)
        if issubclass(kind, list | tuple | set | frozenset):
            items = [self.copy(item, depth + 1) for item in list(islice(value, max(0, self._left))) if self._left > 0]
            if len(value) > len(items):
                items.append(f"{CUT} {len(value) - len(items):,} more")
            return items
        return self._text(f"<{len(value):,} bytes>" if kind in (bytes, bytearray) else f"<{kind.__name__}>", depth)

    def _dict(self, fields: Mapping[Any, Any], depth: int) -> dict[str, Any]:
        found: dict[str, Any] = {}
        for key, part in list(islice(fields.items(), max(1, self._left))):
            if self._left <= 0:
                break
            name = str(_Previewer(_NAME_MAX, self._patterns).copy(key, _DEPTH_MAX))
            self._left -= len(name)
            found[name] = MASK if is_secret(key, self._patterns) else self.copy(part, depth)
        return found | ({CUT: f"{len(fields) - len(found):,} more"} if len(fields) > len(found) else {})

    def _text(self, text: str, depth: int) -> str:
        if text.lstrip().startswith(("{", "[")):  # JSON has names, too
            with suppress(ValueError, RecursionError):
                return json_text(self.copy(json.loads(text), depth + 1))
        room = max(self._left, 4 * _ITEM_COST)
        clean = storable(without_passwords(text[: room + _PASSWORD_MAX], self._patterns))
        self._left -= len(clean)
        return clean if len(clean) <= room and len(text) <= room + _PASSWORD_MAX else clean[:room] + CUT


def _fields_of(value: Any, kind: Any) -> Mapping[Any, Any] | None:
    """Return the items of a dict, or the fields of a record, without those that it keeps out of its repr."""
    if issubclass(kind, dict):
        items: Mapping[Any, Any] = value
        return items
    if issubclass(kind, tuple) and hasattr(kind, "_fields"):
        return dict(zip(getattr(kind, "_fields", ()), value, strict=False))
    declared = getattr(kind, "__dataclass_fields__", None) or getattr(kind, "__pydantic_fields__", None)
    if declared is None:
        return None
    # Through its attributes, an ORM's object would load what it lacks.
    loaded = getattr(value, "__dict__", None) or {name: getattr(value, name, None) for name in declared}
    return {name: loaded[name] if field.repr else MASK for name, field in declared.items() if name in loaded}
