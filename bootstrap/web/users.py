"""The users file of `callboard web`: names, roles and password hashes."""

from __future__ import annotations

import base64
import hashlib
import hmac
import secrets
import threading
from typing import TYPE_CHECKING, Final, NamedTuple
from unicodedata import normalize

from callboard.config.files import is_private_file
from callboard.core.checks import text
from callboard.core.errors import InvalidArgument, UnknownOption
from callboard.core.text.typed import decoded
from callboard.web.access import Person, Role, role_of

if TYPE_CHECKING:
    from pathlib import Path

FILE_MAX_BYTES: Final = 1 << 20
PASSWORD_MAX: Final = 1_000
_COST: Final = (1 << 14, 8, 1)
"""The scrypt parameters: 16 MiB and about 50 ms per guess."""
_MEMORY_MAX: Final = 64 << 20
_SALT_BYTES: Final = 16
_PARTS: Final = 6


class UsersFileError(InvalidArgument):
    """An unreadable or malformed users file. All access is denied until it is fixed."""


class Account(NamedTuple):
    """A line of the file. `hashed` is empty if a proxy authenticates the user."""

    person: Person
    hashed: str


def hash_of(password: str) -> str:
    """Hash a password for the file."""
    salt = secrets.token_bytes(_SALT_BYTES)
    return "$".join(["scrypt", *map(str, _COST), _text(salt), _text(_scrypt(password, salt, _COST))])


def is_password(password: str, hashed: str) -> bool:
    """Verify a password. An invalid hash takes just as long."""
    parts = hashed.split("$")
    try:
        cost = int(parts[1]), int(parts[2]), int(parts[3])
        salt, expected = base64.b64decode(parts[4]), base64.b64decode(parts[5])
    except ValueError, IndexError:
        cost, salt, expected = _COST, b"", b""
    return hmac.compare_digest(_scrypt(password[:PASSWORD_MAX], salt, cost), expected)


def _scrypt(password: str, salt: bytes, cost: tuple[int, int, int]) -> bytes:
    n, r, p = cost
    return hashlib.scrypt(password.encode("utf-8", "surrogatepass"), salt=salt, n=n, r=r, p=p, maxmem=_MEMORY_MAX)


def _text(data: bytes) -> str:
    return base64.b64encode(data).decode()


class Users:
    """The accounts in a file. Edits apply at once: a removed user is signed out."""

    def __init__(self, path: Path) -> None:
        """Read the file. Raises InvalidArgument."""
        self._path = path
        self._lock = threading.Lock()
        self._seen: tuple[int, int] = (0, 0)
        self._accounts: dict[str, Account] = {}
        self.find("")

    def find(self, name: str) -> Account | None:
        """Return an account by name, or None.

        Raises:
            UsersFileError: The file is unreadable, readable by others, or malformed.
        """
        with self._lock:
            try:
                found = self._path.stat()
                if (found.st_mtime_ns, found.st_size) != self._seen:
                    self._accounts = self._read()
                    self._seen = found.st_mtime_ns, found.st_size
            except (OSError, UnicodeDecodeError) as error:
                raise UsersFileError(
                    f"the file of users {str(self._path)!r} can't be read: {error}", cause=error
                ) from error
            return self._accounts.get(normalize("NFC", name))

    def _read(self) -> dict[str, Account]:
        if not is_private_file(self._path):
            raise UsersFileError(f"the file of users {str(self._path)!r} can be read by others: chmod 600 {self._path}")
        with self._path.open("rb") as file:
            data = normalize("NFC", decoded(file.read(FILE_MAX_BYTES)))
        accounts: dict[str, Account] = {}
        for number, line in enumerate(data.splitlines(), 1):
            if not line.strip() or line.startswith("#"):
                continue
            name, *rest = line.split()
            if not rest or len(rest) > 2:  # noqa: PLR2004 - a role and a hash
                raise UsersFileError(
                    f"{self._path}, line {number}: a user is NAME ROLE HASH; `callboard web user "
                    "NAME` writes such a line"
                )
            hashed = rest[1] if len(rest) > 1 else ""
            if hashed and (not hashed.startswith("scrypt$") or hashed.count("$") != _PARTS - 1):
                raise UsersFileError(
                    f"{self._path}, line {number}: that is not a password hash; `callboard web user NAME` makes one"
                )
            try:
                accounts[name] = Account(Person(name, role_of(rest[0])), hashed)
            except UnknownOption as error:
                raise UsersFileError(f"{self._path}, line {number}: {error.message}", cause=error) from error
        return accounts


def line_of(name: str, role: str, password: str) -> str:
    """Return a user's line for the file. Raises InvalidArgument, or UnknownOption for the role."""
    if text(name, "a user's name").split() != [name] or name.startswith("#"):
        raise InvalidArgument(f"a user's name has no spaces, and no # at its start: {name!r}")
    if not password:
        raise InvalidArgument("a password has one character at least")
    return f"{name} {role_of(role).name.lower()} {hash_of(password)}"


ANYBODY: Final = Person("", Role.READ)
"""The anonymous user."""
