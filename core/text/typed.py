"""Cleanup of typed or saved text: removal of the stray characters that editors, shells and env files add."""

from __future__ import annotations

import re
from typing import Final

from callboard.core.errors import InvalidArgument
from callboard.core.text.urls import url_of_keywords

_UNSEEN: Final = "\ufeff\u200b"
"""The byte-order mark, and the zero-width space found in text copied from web pages."""
_QUOTES: Final = ("'", '"')
_UTF16: Final = (b"\xff\xfe", b"\xfe\xff")
_MYSQL_DRIVERS: Final = ("pymysql", "mysqldb", "mysqlconnector", "mariadbconnector", "aiomysql", "asyncmy", "cymysql")
_POSTGRESQL_DRIVERS: Final = ("psycopg", "psycopg_async", "psycopg2", "psycopg2cffi", "asyncpg", "pg8000")
_SCHEMES: Final = {
    **{f"{server}+{driver}": server for server in ("mysql", "mariadb") for driver in _MYSQL_DRIVERS},
    **{f"{server}+{driver}": server for server in ("postgresql", "postgres") for driver in _POSTGRESQL_DRIVERS},
    "sqlite+pysqlite": "sqlite",
    "sqlite+aiosqlite": "sqlite",
    "postgis": "postgresql",
    "pgsql": "postgresql",
    "psql": "postgresql",
    "mysql2": "mysql",
    "valkey": "redis",
    "valkeys": "rediss",
    "redis+socket": "redis+unix",
}
"""Other clients' schemes. Each driver is listed, since another suffix may ask for encryption, as `pysqlcipher` does."""
_UNITS_S: Final = {"ms": 0.001, "s": 1.0, "m": 60.0, "min": 60.0, "h": 3_600.0, "d": 86_400.0}
_DURATION: Final = re.compile(r"\s*([0-9]+(?:\.[0-9]+)?)\s*(ms|s|min|m|h|d)", re.IGNORECASE)
REFERENCE: Final = re.compile(
    r"\$\{\{?\s*[A-Za-z_][^{}$]*\}\}?|\$\([A-Z_][A-Z0-9_]*\)|(?<![^/])(?:\$[A-Z_][A-Z0-9_]*\b|%[A-Z_][A-Z0-9_]{2,}%)"
)
"""A reference to a variable: `${NAME}`, Kubernetes' `$(NAME)`, and at the start or after a slash `$NAME` or `%NAME%`.

Elsewhere, the last two are likely to be part of a password.
"""


def is_quoted(text: str) -> bool:
    """Return True if a text begins and ends with the same quote."""
    return len(text) > 1 and text[0] == text[-1] and text[0] in _QUOTES


def bare(text: str) -> str:
    """Strip whitespace, invisible characters and one pair of surrounding quotes."""
    text = text.strip().strip(_UNSEEN).strip()
    return text[1:-1].strip() if is_quoted(text) else text


def bare_address(text: str) -> str:
    """Strip an address as `bare` does, and give it the scheme by which callboard knows its service.

    libpq's form becomes a URL.
    """
    if url := url_of_keywords(bare(text)):
        return url
    scheme, slashes, rest = bare(text).partition("://")
    return f"{_SCHEMES.get(scheme.lower(), scheme.lower())}{slashes}{rest}" if slashes else scheme


def decoded(data: bytes) -> str:
    """Decode a text file as UTF-8, or as its byte-order mark says. Raises UnicodeDecodeError."""
    return data.decode("utf-16" if data.startswith(_UTF16) else "utf-8-sig")


def duration_s(text: str) -> float | None:
    """Parse `10s`, `5m`, `1h30m`, `250ms` or `2d` into seconds. Return None for other text."""
    total, position = 0.0, 0
    while found := _DURATION.match(text, position):
        total, position = total + float(found[1]) * _UNITS_S[found[2].lower()], found.end()
    return total if position and not text[position:].strip() else None


def may_mean_months(text: str) -> bool:
    """Return True for a duration such as `6M`, which is months to Grafana and systemd. `1H30M` can only be minutes."""
    return (first := _DURATION.match(text)) is not None and first[2] == "M"


def age_s(text: str) -> float | None:
    """Parse an age that selects or deletes, as `duration_s` does. Raises InvalidArgument if it may mean months."""
    if may_mean_months(text):
        raise InvalidArgument(f"{text!r:.40} may be minutes or months: write m for minutes, or days such as 180d")
    return duration_s(text)
