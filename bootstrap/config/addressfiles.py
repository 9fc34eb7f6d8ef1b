"""Files that hold addresses with their passwords: found when an address is opened, read again once that is refused."""

from __future__ import annotations

import os
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from callboard.backends.jobsecrets import variable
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
    """Where a file holds this address, have it read again once its login is refused.

    It may be one that a variable names, as in CALLBOARD_STORE_FILE, or that the settings name; or the settings' own.
    """
    if "@" not in address:
        return
    for path, read in _files():
        try:
            is_it = is_same_login(read(), address)
        except UsageError:  # it is no reason to open nothing: who reads its settings there says what is wrong
            continue
        if is_it:
            came_from(address, str(path), read)
            return
    # A job has the login that its node began with: the node's file may hold a newer one by now.
    if (of_node := _named_by(NODE_STORE)) and is_same_login(variable(NODE_STORE), address):
        came_from(address, str(of_node), partial(_address_in, of_node, _settings_in(of_node)[0]))


def _named_by(name: str) -> Path | None:
    """The file that stands for this variable."""
    file = bare(os.environ.get(f"{name}_FILE", ""))
    return Path(file).absolute() if file else None


def _settings_in(path: Path) -> tuple[str, ...]:
    """Those that may hold an address, the store's first; an empty name for a file that is one address."""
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
    """As it is there now. Raises UsageError."""
    if setting:
        return bare_address(_setting(path, setting))
    from callboard.config.files import read_secret  # noqa: PLC0415 - loaded when used

    return bare_address(read_secret(path, "the address's file"))


def _setting(path: Path, name: str) -> str:
    from callboard.config.files import read_settings  # noqa: PLC0415 - loaded when used
    from callboard.config.sources import SETTINGS  # noqa: PLC0415 - as above

    found = read_settings(path.parent, SETTINGS).values.get(name)
    return found if isinstance(found, str) else ""
