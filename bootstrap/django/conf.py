"""CALLBOARD in settings.py: callboard's settings, by their names in capitals."""
# Django has no types:
# mypy: disable-error-code="import-untyped"
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from django.conf import settings
from django.core import mail
from django.db import DEFAULT_DB_ALIAS

from callboard.config.addresses import canonical_url
from callboard.config.environment_keys import STORE_ADDRESS, address_of_environment
from callboard.config.settings import DEFAULT_SLOTS
from callboard.config.sources import SETTINGS, parse_value
from callboard.core.checks import did_you_mean
from callboard.core.errors import InvalidArgument, UnknownOption, UsageError
from callboard.django.databases import address_of, connections

if TYPE_CHECKING:
    from collections.abc import Mapping

NODE_APP: Final = "callboard.django.node"
"""The module that nodes import: it sets up Django, and imports each app's tasks."""
_NAME: Final = "CALLBOARD"
_KNOWN: Final = {name.upper(): setting for name, setting in SETTINGS.items()
                 if name not in ("store_file", "cluster_file", "cluster_key_file")}
"""A settings.py reads a file by itself."""


class Store(NamedTuple):
    """Where jobs are kept.

    Attributes:
        url: its address.
        alias: of the Django database that it is in, where the settings say so.
    """

    url: str
    alias: str | None

    def __repr__(self) -> str:
        """Without the address, which may have a password in it."""
        return f"<Store in {self.alias or 'an address'}>"


def given() -> dict[str, Any]:
    """What settings.py says, checked, by callboard's own names.

    Raises:
        UsageError: Raised when a setting has no such name, or can't have that value.
    """
    found = getattr(settings, _NAME, {})
    if not isinstance(found, dict):
        raise InvalidArgument(f'{_NAME} in settings.py must be a dict, such as {{"QUEUES": ["default:10"]}}')
    values: dict[str, Any] = {}
    for key, value in found.items():
        if key not in _KNOWN:
            raise UnknownOption(f"{_NAME} in settings.py has an unknown setting {key!r}{did_you_mean(key, _KNOWN)}; "
                                f"there are {', '.join(_KNOWN)}")
        values[_KNOWN[key].name] = parse_value(_KNOWN[key], value, f"{_NAME} of settings.py")
    return values


def store() -> Store:
    """The environment's store, else that of settings.py: an address, or one of Django's databases by its alias.

    Raises:
        UsageError: Raised when it is none.
    """
    named = _named()
    if "://" in named:
        url = canonical_url(named)
        return Store(url, _alias_of(url))
    if named not in connections.settings:
        raise UnknownOption(f'{_NAME}["STORE"] in settings.py is {named!r}, neither an address nor one of DATABASES'
                            f"{did_you_mean(named, connections.settings)}")
    return Store(canonical_url(address_of(named)), named)


def store_alias() -> str | None:
    """The same's alias alone, also where that database is one that has no address, as SQLite's memory in tests."""
    named = _named()
    return _alias_of(canonical_url(named)) if "://" in named else named


def _named() -> str:
    found: str = address_of_environment(STORE_ADDRESS) or given().get("store", DEFAULT_DB_ALIAS)
    return found


def _alias_of(url: str) -> str | None:
    return next((alias for alias in connections.settings if _is_in(alias, url)), None)


def _is_in(alias: str, url: str) -> bool:
    try:
        return canonical_url(address_of(alias)) == url.replace("mariadb://", "mysql://", 1)  # synonyms
    except UsageError:
        return False


def in_tests() -> bool:
    """Whether Django's tests run here: their runner has put an outbox in place of the mail server."""
    return hasattr(mail, "outbox")


def variables(environ: Mapping[str, str]) -> dict[str, str]:
    """The settings as variables for callboard's commands; those of the environment count more. Raises as `store`."""
    values = {"queues": _queues_of_tasks(), **given(), "store": store().url}
    found = {SETTINGS[name].variable: _text(value) for name, value in values.items() if value is not None}
    app = SETTINGS["app"].variable
    found[app] = f"{NODE_APP} {environ.get(app) or found.get(app, '')}".strip()
    return {name: value for name, value in found.items()
            if name == app or not (environ.get(name) or environ.get(f"{name}_FILE"))}


def _queues_of_tasks() -> tuple[str, ...] | None:
    """Those that Django's TASKS names share the slots of a node, unless settings.py says which it serves."""
    names = {"default": 1}
    for backend in getattr(settings, "TASKS", {}).values():
        names |= dict.fromkeys(backend.get("QUEUES", ()), 1)
    return (f"{','.join(f'{name}=1' for name in names)}:{DEFAULT_SLOTS}",) if len(names) > 1 else None


def _text(value: object) -> str:
    return " ".join(map(str, value)) if isinstance(value, (list, tuple)) else str(value)
