"""CALLBOARD in settings.py: callboard's settings, by their names in capitals."""
# Django has no types:
# mypy: disable-error-code="import-untyped"
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

import logging
import os
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple
from urllib.parse import unquote, urlsplit

from django.conf import ENVIRONMENT_VARIABLE, settings
from django.core import mail
from django.core.exceptions import ImproperlyConfigured
from django.db import DEFAULT_DB_ALIAS

from callboard.backends.passwords import PasswordFunction
from callboard.config.addresses import canonical_url, mask_url
from callboard.config.environment_keys import (
    CLUSTER_KEY,
    PASSWORD_FUNCTION,
    PAYLOAD,
    STORE_ADDRESS,
    address_of_environment,
    secret_of_environment,
    text_of_environment,
)
from callboard.config.password_function import password_variables, use_password_function
from callboard.config.sources import SETTINGS, parse_value
from callboard.config.variables import forms_of
from callboard.core.checks import did_you_mean
from callboard.core.config import DEFAULT_SLOTS
from callboard.core.errors import InvalidArgument, UnknownOption, UsageError
from callboard.core.text.printable import quoted
from callboard.core.text.typed import bare
from callboard.django.databases import address_of, connections, has_own_login

if TYPE_CHECKING:
    from collections.abc import Mapping

NODE_APP: Final = "callboard.django.node"
"""The module that nodes import: it sets up Django, and imports each app's tasks."""
_LOG: Final = logging.getLogger(__name__)
_NAME: Final = "CALLBOARD"
_KNOWN: Final = {
    name.upper(): setting
    for name, setting in SETTINGS.items()
    if name not in ("store_file", "cluster_file", "cluster_key_file")
}
"""The known settings. The *_FILE ones are left out, since settings.py can read a file itself."""
_ATOMIC_MESSAGES: Final = "ATOMIC_MESSAGES"
"""A setting that only Django has, so it is no environment variable and no flag."""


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
        if key in _KNOWN:
            values[_KNOWN[key].name] = parse_value(_KNOWN[key], value, f"{_NAME} of settings.py")
        elif key != _ATOMIC_MESSAGES:
            names = [*_KNOWN, _ATOMIC_MESSAGES]
            raise UnknownOption(
                f"{_NAME} in settings.py has an unknown setting {key!r}{did_you_mean(key, names)}; "
                f"there are {', '.join(names)}"
            )
        elif value is not None and not isinstance(value, bool):
            raise InvalidArgument(f'{_NAME}["{key}"] in settings.py must be True or False, not {quoted(value)}')
    return values


def atomic_messages() -> bool:
    """Return whether writes other than pushes belong to the open transaction. Raises as `given`."""
    given()
    return getattr(settings, _NAME, {}).get(_ATOMIC_MESSAGES) is not False


def store() -> Store:
    """Return the store named by the environment, else by settings.py: an address or a database alias.

    Raises:
        UsageError: The value is neither.
        StoreUnavailable: The database's backend failed to fetch a token.
    """
    _check_misplaced()
    found = _store()
    if name := text_of_environment(PASSWORD_FUNCTION):
        use_password_function(found.url, name)
    elif _may_have_token(found):
        use_password_function(found.url, f"{__name__}:password")
    return found


def _check_misplaced() -> None:
    """Raise UnknownOption for a store or key that is only a name in settings.py, as Celery's settings are."""
    for variable in (STORE_ADDRESS, CLUSTER_KEY, PAYLOAD):
        key = variable.removeprefix(f"{_NAME}_")
        if getattr(settings, variable, None) and key.lower() not in given() and not secret_of_environment(variable):
            other_place = f', or {_NAME} = {{"{key}": ...}}' if key in _KNOWN else ""
            raise UnknownOption(
                f"callboard does not read {variable} in settings.py: set the environment variable{other_place}"
            )


def _may_have_token(found: Store) -> bool:
    if found.alias is None or os.environ.get(f"{STORE_ADDRESS}_FILE"):  # that file has the next password
        return False
    return has_own_login(found.alias) and bool(urlsplit(found.url).password)


def password() -> str:
    """Return the password that Django's backend would now use for the store. It needs no `django.setup()`."""
    named = _named()
    try:
        current = _database_at(canonical_url(named)) if "://" in named else _store()
    except (ImportError, ImproperlyConfigured) as error:
        _LOG.warning("Django's settings can't be loaded here, so the store's first password stays in use: %s", error)
        current = None
    return unquote(urlsplit(named if current is None else current.url).password or "")


def _store() -> Store:
    named = _named()
    if "://" in named:
        url = canonical_url(named)
        return Store(url, _alias_of(url))
    if named not in connections.settings:
        raise UnknownOption(
            f'{_NAME}["STORE"] in settings.py is {named!r}, neither an address nor one of DATABASES'
            f"{did_you_mean(named, connections.settings)}"
        )
    return Store(_address(named), named)


def store_alias() -> str | None:
    """Return the store's database alias, even for a database without an address, such as in-memory SQLite in tests."""
    named = _named()
    return _alias_of(canonical_url(named)) if "://" in named else named


def _named() -> str:
    own: str = given().get("store", DEFAULT_DB_ALIAS)
    return address_of_environment(STORE_ADDRESS, otherwise=own) or own


def _address(alias: str) -> str:
    """Return a database's address, with a timeout if its backend may fetch a token for that."""
    if not has_own_login(alias):
        return canonical_url(address_of(alias))
    fetch = PasswordFunction(f'of DATABASES["{alias}"]', partial(address_of, alias), passes=(UsageError,))
    return canonical_url(fetch())


def _alias_of(url: str) -> str | None:
    found = _database_at(url)
    return None if found is None else found.alias


def _database_at(url: str) -> Store | None:
    """Return the database that has this address, or had it with an earlier token."""
    url = url.replace("mariadb://", "mysql://", 1)  # synonyms
    for alias in connections.settings:
        with suppress(UsageError):  # that database can't hold a store
            current = _address(alias)
            if current == url or (has_own_login(alias) and mask_url(current) == mask_url(url)):
                return Store(current, str(alias))
    return None


def in_tests() -> bool:
    """Return True under Django's test runner, recognised by its mail outbox."""
    return hasattr(mail, "outbox")


def variables(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the settings as environment variables for commands. Those already set win. Raises as `store`."""
    values = {"queues": _queues_of_tasks(), **given(), "store": store().url}
    found = {SETTINGS[name].variable: _text(value) for name, value in values.items() if value is not None}
    if of_password := password_variables(found[STORE_ADDRESS]):  # a node of a Celery app has not set Django up
        found |= of_password | {ENVIRONMENT_VARIABLE: settings.SETTINGS_MODULE or ""}
    app = SETTINGS["app"].variable
    found[app] = f"{NODE_APP} {environ.get(app) or found.get(app, '')}".strip()
    return {
        name: value
        for name, value in found.items()
        if name in (app, ENVIRONMENT_VARIABLE) or not any(bare(environ.get(form, "")) for form in forms_of(name))
    }


def _queues_of_tasks() -> tuple[str, ...] | None:
    """Return a node's default pool: one that is shared by the queues in TASKS. None if that names no others."""
    names = {"default": 1}
    for backend in getattr(settings, "TASKS", {}).values():
        names |= dict.fromkeys(backend.get("QUEUES", ()), 1)
    return (f"{','.join(f'{name}=1' for name in names)}:{DEFAULT_SLOTS}",) if len(names) > 1 else None


def _text(value: object) -> str:
    if not isinstance(value, (list, tuple)):
        return str(value)
    return (" " if all(isinstance(item, str) for item in value) else ",").join(map(str, value))
