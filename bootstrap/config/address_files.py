"""Password rotation: an address that came from a file is read again when its login is refused."""

from __future__ import annotations

import os
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from callboard.backends.job_secrets import variable
from callboard.backends.logins import came_from, is_same_login
from callboard.config.addresses import NODE_STORE
from callboard.config.environment_keys import CLUSTER_ADDRESS, STORE_ADDRESS
from callboard.core.errors import UsageError
from callboard.core.text.typed import bare, bare_address

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

_VARIABLES: Final = (NODE_STORE, STORE_ADDRESS, CLUSTER_ADDRESS)
_SETTINGS_FILES: Final = ("callboard.toml", "pyproject.toml")
_SETTINGS: Final = ("store", "cluster")


def remember_file_of(address: str) -> None:
    """Register the file that holds this address, if any, to be reread when the login is refused.

    That is the settings file, or a file named by it or by a variable such as CALLBOARD_STORE_FILE.
    """
    if "@" not in address:
        return
    for path, read in _files():
        try:
            is_it = is_same_login(read(), address)
        except UsageError:  # not fatal here: the code that loads these settings reports it
            continue
        if is_it:
            came_from(address, str(path), read)
            return
    # A job inherits the login that its node started with. The node's file may hold a newer one by now.
    if (of_node := _named_by(NODE_STORE)) and is_same_login(variable(NODE_STORE), address):
        came_from(address, str(of_node), partial(_address_in, of_node, _settings_in(of_node)[0]))


def _named_by(name: str) -> Path | None:
    """Return the path in the variable `NAME_FILE`, if set."""
    file = bare(os.environ.get(f"{name}_FILE", ""))
    return Path(file).absolute() if file else None


def _settings_in(path: Path) -> tuple[str, ...]:
    """Return the file's address settings, the store's first. An empty name means that the file is one address."""
    return _SETTINGS if path.name in _SETTINGS_FILES else ("",)


def _files() -> Iterator[tuple[Path, Callable[[], str]]]:
    for path in filter(None, map(_named_by, _VARIABLES)):
        for setting in _settings_in(path):
            yield path, partial(_address_in, path, setting)
    folder = Path.cwd()
    for path in (folder / name for name in _SETTINGS_FILES):
        if path.exists():
            for setting in _SETTINGS:
                yield path, partial(_address_in, path, setting)
                with suppress(UsageError):  # the settings may be half-written
                    if named := _setting(path, f"{setting}_file"):
                        yield (folder / named), partial(_address_in, folder / named, "")


def _address_in(path: Path, setting: str) -> str:
    """Read the current address from the file. Raises UsageError."""
    if setting:
        return bare_address(_setting(path, setting))
    from callboard.config.files import read_secret  # noqa: PLC0415 - loaded when used

    return bare_address(read_secret(path, "the address's file"))


def _setting(path: Path, name: str) -> str:
    from callboard.config.files import read_settings  # noqa: PLC0415 - loaded when used
    from callboard.config.sources import SETTINGS  # noqa: PLC0415 - as above

    found = read_settings(path.parent, SETTINGS).values.get(name)
    return found if isinstance(found, str) else ""
