"""Temporary folders of servers: short paths (for Unix sockets), and those of dead test runs are removed."""

from __future__ import annotations

import fcntl
import os
import secrets
import shutil
import tempfile
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from pathlib import Path
from typing import IO, TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator

_MEMORY = Path("/dev/shm")  # noqa: S108 - the folder in it has one owner, who is checked
DISK = Path("/var/tmp")  # noqa: S108 - as above; /tmp may be small and in memory
_ROOMY_BYTES = 8 << 30
_ROOT = _MEMORY if _MEMORY.is_dir() and shutil.disk_usage(_MEMORY).total >= _ROOMY_BYTES else DISK
"""In memory where there is much of it: on a disk Consul waits for each of its writes, and needs a quarter more CPU."""
_on_disk = ContextVar("on_disk", default=False)


@contextmanager
def on_disk() -> Iterator[None]:
    """Put the servers that the block makes on the disk: in memory, a benchmark's syncs would cost nothing."""
    token = _on_disk.set(True)
    try:
        yield
    finally:
        _on_disk.reset(token)


class Home:
    """A folder of a server's own, which only its user can enter; locked while this process lives.

    Args:
        account: whose it is: uid and gid.
    """

    def __init__(self, account: tuple[int, int]) -> None:
        self._root = DISK if _on_disk.get() else _ROOT
        with _alone(self._root) as base:
            _sweep(base)
            self.path = base / secrets.token_hex(4)
            self._mark = self.path.with_suffix(".lock")
            self._held = self._mark.open("w")
            fcntl.flock(self._held, fcntl.LOCK_EX)
            self.path.mkdir(mode=0o700)
            os.chown(self.path, *account)

    def remove(self) -> None:
        """Remove it, and all that is in it."""
        shutil.rmtree(self.path, ignore_errors=True)
        self._mark.unlink(missing_ok=True)
        self._held.close()
        with _alone(self._root) as base, suppress(OSError):  # not empty: others' servers run
            base.rmdir()


def _base(root: Path) -> Path:
    """The folder of all of this user's."""
    base = (root if os.access(root, os.W_OK) else Path(tempfile.gettempdir())) / f"callboard-servers-{os.getuid()}"
    with suppress(FileExistsError):
        base.mkdir(mode=0o711)
    status = base.lstat()
    if status.st_uid != os.getuid() or status.st_mode & 0o022 or base.is_symlink():
        raise PermissionError(f"{base} is another's, or others can write to it: remove it")
    return base


@contextmanager
def _alone(root: Path) -> Iterator[Path]:
    """The folder, for one process at a time; it is its own lock, so that no file stays."""
    base, lock = _locked(root)
    try:
        yield base
    finally:
        os.close(lock)


def _locked(root: Path) -> tuple[Path, int]:
    """The folder and its lock. Who waited for one that was removed meanwhile begins again."""
    while True:
        with suppress(FileNotFoundError):
            base = _base(root)
            lock = os.open(base, os.O_RDONLY | os.O_DIRECTORY)
            fcntl.flock(lock, fcntl.LOCK_EX)
            if os.fstat(lock).st_nlink:
                return base, lock
            os.close(lock)


def _sweep(base: Path) -> None:
    """Remove what dead runs left: nobody holds the lock of theirs."""
    for mark in base.glob("*.lock"):
        with mark.open("w") as file:
            if _free(file):
                shutil.rmtree(mark.with_suffix(""), ignore_errors=True)
                mark.unlink(missing_ok=True)


def _free(file: IO[str]) -> bool:
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
