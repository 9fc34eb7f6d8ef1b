"""A service of Windows that runs a node: `python windows_service.py NAME FOLDER LOG COMMAND...`.

Windows talks to the very process that it has started, which a virtual environment's python.exe is not. So this file is
run by the interpreter itself, by its path, and loads nothing of callboard. The command is the node's: it stops when its
standard input ends (`callboard.runtime.watched`).
"""

from __future__ import annotations

import ctypes
import itertools
import os
import subprocess
import sys
import threading
from pathlib import Path
from typing import Final

assert sys.platform == "win32"  # noqa: S101 - for type checkers

_OWN_PROCESS: Final = 0x10
_STOPPED, _STOPPING, _RUNNING = 1, 3, 4
_TAKES_STOP_AND_PRESHUTDOWN: Final = 0x1 | 0x100
_STOPS: Final = (0x1, 0xF)
_INTERROGATE: Final = 4
_NOT_IMPLEMENTED: Final = 120
_OWN_ERROR: Final = 1066
_WRONG_SETTING: Final = 2
"""The node's exit code for a bad setting, which a restart would not fix."""
_BEAT_S: Final = 1.0
_PATIENCE_MS: Final = 10_000

_API: Final = ctypes.WinDLL("advapi32", use_last_error=True)
_API.RegisterServiceCtrlHandlerExW.restype = ctypes.c_void_p
_Main: Final = ctypes.WINFUNCTYPE(None, ctypes.c_uint32, ctypes.c_void_p)
_Handler: Final = ctypes.WINFUNCTYPE(
    ctypes.c_uint32, ctypes.c_uint32, ctypes.c_uint32, ctypes.c_void_p, ctypes.c_void_p
)


class _Entry(ctypes.Structure):
    """SERVICE_TABLE_ENTRYW."""

    _fields_ = (("name", ctypes.c_wchar_p), ("main", _Main))


class _Service:
    """A service that runs the node and reports its status to Windows."""

    def __init__(self, name: str, folder: str, log: str, command: list[str]) -> None:
        self._name, self._folder, self._log, self._command = name, folder, log, command
        self._stop = threading.Event()
        self._handler = _Handler(self._on_control)
        self._handle = ctypes.c_void_p()
        self._beats = itertools.count(1)

    def serve(self) -> None:
        """Serve until the node exits. Raises OSError if this process was not started as a service."""
        if not _API.StartServiceCtrlDispatcherW((_Entry * 2)(_Entry(self._name, _Main(self._main)))):
            raise ctypes.WinError(ctypes.get_last_error())

    def _on_control(self, control: int, *_: object) -> int:
        if control in _STOPS:
            self._stop.set()
        return 0 if control in (*_STOPS, _INTERROGATE) else _NOT_IMPLEMENTED

    def _main(self, *_: object) -> None:
        self._handle = ctypes.c_void_p(_API.RegisterServiceCtrlHandlerExW(self._name, self._handler, None))
        try:
            code = self._run()
        except OSError as error:
            code = error.winerror or 1  # `sc query` shows it: the log may be what can't be written
        else:
            if code not in (0, _WRONG_SETTING) and not self._stop.is_set():
                os._exit(code)  # Windows restarts a service that exits without reporting
        self._set_status(_STOPPED, code)

    def _run(self) -> int:
        with (
            Path(self._log).open("ab") as log,
            subprocess.Popen(  # noqa: S603 - what an administrator has installed
                self._command,
                cwd=self._folder,
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                creationflags=subprocess.CREATE_NO_WINDOW,
            ) as node,
        ):
            self._set_status(_RUNNING)
            while not self._stop.wait(_BEAT_S):
                if node.poll() is not None:
                    return node.returncode
            if node.stdin is not None:
                node.stdin.close()
            while True:
                self._set_status(_STOPPING)
                try:
                    return node.wait(_BEAT_S)
                except subprocess.TimeoutExpired:
                    continue  # jobs get their grace period; Windows waits while progress is reported

    def _set_status(self, state: int, code: int = 0) -> None:
        takes = _TAKES_STOP_AND_PRESHUTDOWN if state == _RUNNING else 0
        progress = (next(self._beats), _PATIENCE_MS) if state == _STOPPING else (0, 0)
        status = (ctypes.c_uint32 * 7)(_OWN_PROCESS, state, takes, _OWN_ERROR if code else 0, code, *progress)
        _API.SetServiceStatus(self._handle, status)


if __name__ == "__main__":
    _Service(sys.argv[1], sys.argv[2], sys.argv[3], sys.argv[4:]).serve()
