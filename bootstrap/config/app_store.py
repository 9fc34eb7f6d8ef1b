"""The store that an app names when it is imported. A node or a command that has none of its own takes it."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple

from callboard.backends.executors.ports import AppNamesStore
from callboard.backends.interpreter.imported import imported
from callboard.backends.job_secrets import environment, variable
from callboard.config.addresses import DEFAULT_STORE, canonical_url, location_of, mask_url, service_of, sqlite_path
from callboard.config.environment_keys import CELERY_NODE, STORE_ADDRESS, address_of_environment
from callboard.core.errors import QueueError

if TYPE_CHECKING:
    from callboard.config.sources import Config

Origin = Literal["named", "default", "new"]
"""How a node or a command came by its store: by a setting, or by default, with a file that exists or is yet to be."""
_STORE_VARIABLES: Final = (STORE_ADDRESS, f"{STORE_ADDRESS}_FILE")


def origin_of(config: Config) -> Origin:
    """Return the origin of the store in these settings."""
    if config.get("store") is not None:
        return "named"
    return "default" if Path(sqlite_path(DEFAULT_STORE)).exists() else "new"


class _Named(NamedTuple):
    """An app's default store, the way that it was named, and the variables that lead a node there."""

    url: str
    how: str
    variables: dict[str, str]


class AppStore:
    """A comparison of the app's store with that of a node or a command. Create it before the app is imported."""

    def __init__(self, url: str, origin: Origin, user: str) -> None:
        """Take the address of the store in use, its origin, and a word for who uses it."""
        self._url, self._origin, self._user = canonical_url(url), origin, user
        self._variables = _our_variables()

    def check(self) -> list[str]:
        """Return a warning if the imported app uses another store, and this one was chosen or may be meant.

        Raises:
            AppNamesStore: The app's store is to be used instead or, without `variables`, one must be named.
            UsageError: The app's address is invalid.
        """
        if self._origin == "named":
            with suppress(QueueError):  # the app's own pushes report an invalid address
                if (named := self._named()) is not None and self._differs(named.url):
                    return [self._mismatch(named.url, named.how)]
            return []
        if (named := self._named()) is not None:
            if not self._differs(named.url):
                return []
            text = f"the app names the store {mask_url(named.url)} ({named.how})"
            raise AppNamesStore(text, named.variables)
        return self._check_connected()

    def _named(self) -> _Named | None:
        """Return the default store that the import has set, in the order of `Connections.address`."""
        added = {name: value for name, value in _our_variables().items() if value != self._variables.get(name)}
        process = _process()
        if process is not None and process.configured is not None:
            url = canonical_url(process.configured)
            others = {name: value for name, value in added.items() if name not in _STORE_VARIABLES}
            return _Named(url, "by callboard.configure", {**others, STORE_ADDRESS: url})
        framework = None if process is None or variable(CELERY_NODE) else process.framework  # see `celery_apps.py`
        if framework is not None and framework.test_queue() is None:
            return _Named(framework.address(), "in Django's settings", added | framework.variables())
        if added.keys() & _STORE_VARIABLES and (url := address_of_environment(STORE_ADDRESS)):
            return _Named(canonical_url(url), f"it sets {STORE_ADDRESS} when it is imported", added)
        return None

    def _check_connected(self) -> list[str]:
        """Check an app that has only opened stores by their addresses. One may be its own, or another service's."""
        stores = [] if (process := _process()) is None else process.stores.in_use()
        urls = [shared.url for shared in stores if service_of(shared.url, "store") != "memory"]
        if not urls or not all(map(self._differs, urls)):
            return []
        if self._origin == "default":
            return [self._mismatch(urls[0], "by callboard.connect")]
        raise AppNamesStore(
            f"the app connects to {mask_url(urls[0])}, but names no default store: set {STORE_ADDRESS} to that "
            f"address if its jobs are there, or else to {DEFAULT_STORE}",
            {},
        )

    def _differs(self, url: str) -> bool:
        return location_of(url) != location_of(self._url)

    def _mismatch(self, url: str, how: str) -> str:
        return (
            f"the app names the store {mask_url(url)} ({how}), but this {self._user} uses {mask_url(self._url)}, "
            f"so they do not see each other's jobs: give the {self._user} that address in {STORE_ADDRESS}"
        )


def _process() -> Any:
    """Return the process's `Connections`, or None if the app has not loaded them: plain jobs do without."""
    state = imported("callboard.connections.state")
    return None if state is None else state.process


def _our_variables() -> dict[str, str]:
    return {name: value for name, value in environment().items() if name.startswith("CALLBOARD_")}
