"""CALLBOARD in settings.py: callboard's settings, by their names in capitals."""
# Django has no types:
# mypy: disable-error-code="import-untyped"
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from django.conf import settings
from django.core import mail
from django.db import DEFAULT_DB_ALIAS

from callboard.config.addresses import canonical_url
from callboard.config.environment_keys import STORE_ADDRESS, address_of_environment
from callboard.config.sources import SETTINGS, parse_value
from callboard.core.checks import did_you_mean
from callboard.core.config import DEFAULT_SLOTS
from callboard.core.errors import InvalidArgument, UnknownOption, UsageError
from callboard.django.databases import address_of, connections

if TYPE_CHECKING:
    from collections.abc import Mapping

NODE_APP: Final = "callboard.django.node"
"""The module that nodes import: it sets up Django, and imports each app's tasks."""
_NAME: Final = "CALLBOARD"
_KNOWN: Final = {
    name.upper(): setting
    for name, setting in SETTINGS.items()
    if name not in ("store_file", "cluster_file", "cluster_key_file")
}
"""The known settings. The *_FILE ones are left out, since settings.py can read a file itself."""


class Store(NamedTuple):
    """The project's store.

    Attributes:
        url: Its address.
        alias: The alias of the Django database that holds it, if any.
    """

    url: str
    alias: str | None

    def __repr__(self) -> str:
        """Omit the address, which may contain a password."""
        return f"<Store in {self.alias or 'an address'}>"


def given() -> dict[str, Any]:
    """Return the validated CALLBOARD settings, by their lower-case names.

    Raises:
        UsageError: A name is unknown, or a value is invalid.
    """
    found = getattr(settings, _NAME, {})
    if not isinstance(found, dict):
        raise InvalidArgument(f'{_NAME} in settings.py must be a dict, such as {{"QUEUES": ["default:10"]}}')
    values: dict[str, Any] = {}
    for key, value in found.items():
        if key not in _KNOWN:
            raise UnknownOption(
                f"{_NAME} in settings.py has an unknown setting {key!r}{did_you_mean(key, _KNOWN)}; "
                f"there are {', '.join(_KNOWN)}"
            )
        values[_KNOWN[key].name] = parse_value(_KNOWN[key], value, f"{_NAME} of settings.py")
    return values


def store() -> Store:
    """Return the store named by the environment, else by settings.py: an address or a database alias.

    Raises:
        UsageError: The value is neither.
    """
    named = _named()
    if "://" in named:
        url = canonical_url(named)
        return Store(url, _alias_of(url))
    if named not in connections.settings:
        raise UnknownOption(
            f'{_NAME}["STORE"] in settings.py is {named!r}, neither an address nor one of DATABASES'
            f"{did_you_mean(named, connections.settings)}"
        )
    return Store(canonical_url(address_of(named)), named)


def store_alias() -> str | None:
    """Return the store's database alias, even for a database without an address, such as in-memory SQLite in tests."""
    named = _named()
    return _alias_of(canonical_url(named)) if "://" in named else named


def _named() -> str:
    found: str = address_of_environment(STORE_ADDRESS) or given().get("store", DEFAULT_DB_ALIAS)
    return found


def _alias_of(url: str) -> str | None:
    for alias in connections.settings:
        with suppress(UsageError):  # that database can't hold a store
            if canonical_url(address_of(alias)) == url.replace("mariadb://", "mysql://", 1):  # synonyms
                return str(alias)
    return None


def in_tests() -> bool:
    """Return True under Django's test runner, recognised by its mail outbox."""
    return hasattr(mail, "outbox")


def variables(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the settings as environment variables for commands. Those already set win. Raises as `store`."""
    values = {"queues": _queues_of_tasks(), **given(), "store": store().url}
    found = {SETTINGS[name].variable: _text(value) for name, value in values.items() if value is not None}
    app = SETTINGS["app"].variable
    found[app] = f"{NODE_APP} {environ.get(app) or found.get(app, '')}".strip()
    return {
        name: value
        for name, value in found.items()
        if name == app or not (environ.get(name) or environ.get(f"{name}_FILE"))
    }


def _queues_of_tasks() -> tuple[str, ...] | None:
    """Return a node's default pool: one that is shared by the queues in TASKS. None if that names no others."""
    names = {"default": 1}
    for backend in getattr(settings, "TASKS", {}).values():
        names |= dict.fromkeys(backend.get("QUEUES", ()), 1)
    return (f"{','.join(f'{name}=1' for name in names)}:{DEFAULT_SLOTS}",) if len(names) > 1 else None


def _text(value: object) -> str:
    return " ".join(map(str, value)) if isinstance(value, (list, tuple)) else str(value)
