"""Large results as files, in a folder or at an fsspec address: `core.execution.file_owners.ResultFiles`."""

from __future__ import annotations

import os
from contextlib import contextmanager, suppress
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.extras import not_installed
from callboard.core.errors import InvalidArgument, TimeLimitExceeded, Unavailable
from callboard.core.execution.file_owners import owner_at
from callboard.core.execution.result import is_name

if TYPE_CHECKING:
    from collections.abc import Generator

    from callboard.core.execution.file_owners import ResultFiles

_SUFFIX: Final = ".result"


def result_files(place: str, location: str = "") -> ResultFiles:
    """Return the storage that CALLBOARD_RESULTS names for the store at `location`, without accessing it.

    Raises:
        UsageError: Raised for a folder that is not absolute, and for an address where fsspec is not installed.
    """
    if "://" in place:
        if find_spec("fsspec") is None:
            raise not_installed("an address in CALLBOARD_RESULTS needs", "fsspec", "results")
        return _Address(place, location)
    if not Path(place).is_absolute():
        raise InvalidArgument(
            f"CALLBOARD_RESULTS names a folder by its whole path, which is the same for all "
            f"processes, or an address such as s3://bucket/folder; not {place[:200]!r}"
        )
    return _Folder(Path(place), location)


def _file(name: str) -> str:
    """Return a result's file name. Names come from the store, so reject any that could reach another file."""
    if not is_name(name):
        raise InvalidArgument(f"{name[:60]!r} is not the name of a large result")
    return name + _SUFFIX


@contextmanager
def _translated_errors(what: str) -> Generator[None]:
    try:
        yield
    except TimeLimitExceeded, InvalidArgument:
        raise
    except Exception as error:  # each file system of fsspec has errors of its own
        raise Unavailable(
            f"a large result can't be {what} where CALLBOARD_RESULTS says: {type(error).__name__}: {error}"[:500],
            cause=error,
        ) from error


class _Named:
    def __init__(self, location: str) -> None:
        self.owner = owner_at(location)

    def new_name(self) -> str:
        return self.owner + os.urandom(16).hex()[len(self.owner) :]


class _Folder(_Named):
    def __init__(self, folder: Path, location: str) -> None:
        super().__init__(location)
        self._folder = folder

    def write(self, name: str, data: bytes) -> None:
        with _translated_errors("written"):
            self._folder.mkdir(parents=True, exist_ok=True)
            with (self._folder / _file(name)).open("xb") as file:
                file.write(data)
                file.flush()
                os.fsync(file.fileno())
            with suppress(OSError):  # sync the directory entry too; not every system allows that
                folder = os.open(self._folder, os.O_RDONLY)
                try:
                    os.fsync(folder)
                finally:
                    os.close(folder)

    def read(self, name: str, max_bytes: int) -> bytes | None:
        with _translated_errors("read"), suppress(FileNotFoundError), (self._folder / _file(name)).open("rb") as file:
            return file.read(min(max_bytes, os.fstat(file.fileno()).st_size))  # read() allocates the requested size
        return None

    def remove(self, name: str) -> None:
        with _translated_errors("removed"):
            (self._folder / _file(name)).unlink(missing_ok=True)


class _Address(_Named):
    def __init__(self, address: str, location: str) -> None:
        super().__init__(location)
        self._address = address

    def _at(self, name: str) -> tuple[Any, str]:
        """Return the file system, which fsspec caches per process and thread, and the path in it."""
        system, folder = import_module("fsspec.core").url_to_fs(self._address)
        return system, f"{folder.rstrip('/')}/{_file(name)}"

    def write(self, name: str, data: bytes) -> None:
        with _translated_errors("written"):
            system, path = self._at(name)
            with suppress(PermissionError):  # write access to a bucket need not include creating it
                system.makedirs(path.rpartition("/")[0], exist_ok=True)
            system.pipe_file(path, data)

    def read(self, name: str, max_bytes: int) -> bytes | None:
        with _translated_errors("read"), suppress(FileNotFoundError):
            system, path = self._at(name)
            # By keyword: the second parameter of s3fs is version_id.
            return bytes(system.cat_file(path, start=0, end=min(max_bytes, system.size(path))))
        return None

    def remove(self, name: str) -> None:
        with _translated_errors("removed"), suppress(FileNotFoundError):
            system, path = self._at(name)
            system.rm_file(path)
