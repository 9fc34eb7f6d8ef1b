"""System checks of the settings, run by `manage.py check`, `runserver` and `callboard node`."""
# Django has no types:
# mypy: disable-error-code="import-untyped,misc,untyped-decorator"
# pyright: reportMissingTypeStubs=false, reportUntypedFunctionDecorator=false

from __future__ import annotations

from importlib import import_module
from typing import Any, Final

from django.conf import settings
from django.core import checks

from callboard.config.environment_keys import PAYLOAD, secret_of_environment
from callboard.core.errors import StoreUnavailable, UsageError
from callboard.core.storage.payload_keys import PayloadKeys
from callboard.django import conf
from callboard.django.databases import connections

_BACKEND: Final = "callboard.django.TaskBackend"


@checks.register("callboard")
def check_settings(**_: Any) -> list[Any]:
    """Check that the settings are valid, and name a usable store and payload key."""
    try:
        conf.given()
        store = conf.store()
        PayloadKeys.of(secret_of_environment(PAYLOAD))
    except UsageError as error:
        return [] if conf.in_tests() else [checks.Error(error.message, id="callboard.E001")]
    except StoreUnavailable as error:  # commands that need no database still work
        return [checks.Warning(error.message, id="callboard.W002")]
    return _of_sqlite(store)


@checks.register("callboard")
def check_tasks(**_: Any) -> list[Any]:
    """Check that Django's Tasks are installed if TASKS names callboard's backend."""
    named = [backend.get("BACKEND") for backend in getattr(settings, "TASKS", {}).values()]
    if _BACKEND in named:
        try:
            import_module("callboard.django.task_api")  # which needs one of two packages
        except UsageError as error:
            return [checks.Error(error.message, id="callboard.E002")]
    return []


def _of_sqlite(store: conf.Store) -> list[Any]:
    """Warn of SQLite's default deferred transactions: one that has read can't write after a node has written."""
    if store.alias is None or connections[store.alias].vendor != "sqlite":
        return []
    if connections[store.alias].settings_dict["OPTIONS"].get("transaction_mode"):
        return []
    return [
        checks.Warning(
            f"Jobs are kept in the SQLite file of the database {store.alias!r}, and its transactions begin without a "
            'lock: a request that reads before it writes can fail with "database is locked" while jobs run.',
            hint=f'Set "OPTIONS": {{"transaction_mode": "IMMEDIATE"}} in DATABASES["{store.alias}"].',
            id="callboard.W001",
        )
    ]
