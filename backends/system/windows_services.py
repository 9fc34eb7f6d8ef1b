"""Making and removing a service of Windows. `windows_service` is what it runs."""

from __future__ import annotations

import ctypes
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Final

assert sys.platform == "win32"  # noqa: S101 - for type checkers

from callboard.backends.system.windows import real_python, user_id, user_name  # noqa: E402 - as above
from callboard.core.errors import Conflict, QueueError, UsageError  # noqa: E402 - as above

if TYPE_CHECKING:
    from collections.abc import Generator, Sequence

_API: Final = ctypes.WinDLL("advapi32", use_last_error=True)
_API.OpenSCManagerW.restype = _API.CreateServiceW.restype = _API.OpenServiceW.restype = ctypes.c_void_p
_MAY_CONNECT_AND_CREATE: Final = 0x1 | 0x2
_MAY_ALL: Final = 0xF01FF
_OWN_PROCESS, _WITH_THE_MACHINE, _LOG_FAILURE = 0x10, 2, 1
_STOP, _RESTART, _FAILURE_ACTIONS = 1, 1, 2
_RESTART_AFTER_MS: Final = (2_000, 5_000, 60_000)
"""Restart delays after the first failure in an hour, the second, and all later ones."""
_DENIED, _NO_SUCH, _STOPS_ALREADY, _NOT_RUNNING, _GOING, _EXISTS = 5, 1060, 1061, 1062, 1072, 1073


class _Actions(ctypes.Structure):
    """SERVICE_FAILURE_ACTIONSW; each action is its kind and its delay."""

    _fields_ = (
        ("forget_s", ctypes.c_uint32),
        ("unused", ctypes.c_void_p * 2),
        ("count", ctypes.c_uint32),
        ("actions", ctypes.POINTER(ctypes.c_uint32)),
    )


def install(name: str, folder: Path, log: Path, command: Sequence[str]) -> str:
    """Install a service that starts at boot and restarts after a failure. Return its account, the current user's.

    It does not use the system account, or anyone who can edit the app's files would gain full rights on the machine.

    Raises:
        UsageError: The user is not an administrator.
        Conflict: A service with this name exists.
        QueueError: Windows refuses it for another reason.
    """
    script = Path(__file__).with_name("windows_service.py")
    line = subprocess.list2cmdline([real_python(), "-I", "-S", script, name, folder, log, *command])
    account = user_name(user_id())
    numbers = [number for delay_ms in _RESTART_AFTER_MS for number in (_RESTART, delay_ms)]
    actions = _Actions(forget_s=3_600, count=len(_RESTART_AFTER_MS), actions=(ctypes.c_uint32 * len(numbers))(*numbers))
    with (
        _manager(name) as manager,
        _handle(
            name,
            _API.CreateServiceW(
                manager,
                name,
                f"{name} (callboard node)",
                _MAY_ALL,
                _OWN_PROCESS,
                _WITH_THE_MACHINE,
                _LOG_FAILURE,
                line,
                None,
                None,
                None,
                account,
                None,
            ),
        ) as service,
    ):
        if not _API.ChangeServiceConfig2W(service, _FAILURE_ACTIONS, ctypes.byref(actions)):
            error = _refusal(name)
            _API.DeleteService(service)
            raise error
    return account


def remove(name: str) -> None:
    """Stop it, and have it removed once it has ended. Raises as `install`; UsageError, too, if there is none."""
    with _manager(name) as manager, _handle(name, _API.OpenServiceW(manager, name, _MAY_ALL)) as service:
        stops = _API.ControlService(service, _STOP, (ctypes.c_uint32 * 7)())
        if not (stops or ctypes.get_last_error() in (_NOT_RUNNING, _STOPS_ALREADY)) or not _API.DeleteService(service):
            raise _refusal(name)


@contextmanager
def _manager(name: str) -> Generator[ctypes.c_void_p]:
    with _handle(name, _API.OpenSCManagerW(None, None, _MAY_CONNECT_AND_CREATE)) as manager:
        yield manager


@contextmanager
def _handle(name: str, opened: int | None) -> Generator[ctypes.c_void_p]:
    """Check the handle that the last call returned, and close it on exit."""
    if not opened:
        raise _refusal(name)
    try:
        yield ctypes.c_void_p(opened)
    finally:
        _API.CloseServiceHandle(ctypes.c_void_p(opened))


def _refusal(name: str) -> QueueError:
    """Convert the last call's Windows error to an exception."""
    code = ctypes.get_last_error()
    if code == _DENIED:
        return UsageError('only an administrator may change services: open the terminal by "Run as administrator"')
    if code == _NO_SUCH:
        return UsageError(f"there is no service {name!r}")
    if code == _EXISTS:
        return Conflict(f"there is a service {name!r} already: remove it, or give this one another --name")
    if code == _GOING:
        return Conflict(f"the service {name!r} is being removed: wait until its node has stopped")
    return QueueError(f"Windows refuses that for the service {name!r}: {ctypes.FormatError(code)} ({code})")
