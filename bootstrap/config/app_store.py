"""The store that an app names when it is imported. A node or a command has chosen its own by then."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from callboard.backends.interpreter.imported import imported
from callboard.backends.job_secrets import variable
from callboard.config.addresses import DEFAULT_STORE, canonical_url, location_of, mask_url
from callboard.config.environment_keys import CELERY_NODE, STORE_ADDRESS, address_of_environment
from callboard.core.errors import QueueError

if TYPE_CHECKING:
    from collections.abc import Iterator


class AppStore:
    """A comparison of the app's store with that of a node or a command. Create it before the app is imported."""

    def __init__(self, own: str, user: str) -> None:
        """Take the address of the store in use, and a word for who uses it."""
        self._own, self._user = canonical_url(own), user
        self._is_default = self._own == canonical_url(DEFAULT_STORE)
        self._variables = _store_variables()

    def warnings(self) -> list[str]:
        """Return a warning if the imported app has named another store."""
        with suppress(QueueError):  # the app's own pushes report an invalid address
            for address, how, remedy in self._named():
                if location_of(canonical_url(address)) == location_of(self._own):
                    break
                return [
                    (
                        f"the app names the store {mask_url(canonical_url(address))} ({how}), but this {self._user} "
                        f"uses {mask_url(self._own)}, so they do not see each other's jobs: {remedy}"
                    )
                ]
        return []

    def _named(self) -> Iterator[tuple[str, str, str]]:
        """Yield the app's address, the way it was named, and the remedy. The first one counts."""
        connections = imported("callboard.connections")  # an app that has not loaded it has named nothing through it
        remedy = f"give the {self._user} that address in {STORE_ADDRESS}"
        if connections and (address := connections.configured_address()):
            yield address, "by callboard.configure", remedy
        if _store_variables() != self._variables and (address := address_of_environment(STORE_ADDRESS)):
            yield address, f"it sets {STORE_ADDRESS} when it is imported", f"{remedy}, or by --env-file .env"
        if connections is None:
            return
        # A `--celery` node takes Django's store itself.
        if not variable(CELERY_NODE) and (address := connections.framework_address()):
            yield address, "in Django's settings", "start it by `python manage.py callboard`, without --store"
        # Beside a store that was chosen for the node, another one may be meant as a second.
        connected = [address for address in connections.connected_addresses() if not address.startswith("memory:")]
        if self._is_default and connected and location_of(self._own) not in map(location_of, connected):
            yield connected[0], "by callboard.connect", remedy


def _store_variables() -> tuple[str, str]:
    return variable(STORE_ADDRESS), variable(f"{STORE_ADDRESS}_FILE")
