"""Restoration of process state, so that each job finds it as the app's import left it.

Checking it all after each job would take several system calls, as long as a short job itself. Instead, the functions
that change the process record the previous state, and a job that calls none of them costs nothing.
"""

from __future__ import annotations

import _locale  # C's own: a job may be the first one to import `locale`
import functools
import os
import signal
import socket
import sys
import threading
import time
from contextlib import contextmanager, suppress
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.interpreter.imported import imported, is_importing
from callboard.backends.interpreter.patches import LASTING, install
from callboard.backends.locks import new_rlock
from callboard.backends.system import at_fork, known
from callboard.core.definitions.signatures import signature_of

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    Undo = Callable[[], object]

_chdir, _umask, _signal = os.chdir, os.umask, signal.signal
_calls: Final = known(os, "fchdir") | known(signal, "setitimer", "ITIMER_REAL") | known(time, "tzset")
_PLACE: Final[int] = sum(known(os, "O_PATH", "O_DIRECTORY").values())


class _Patch:
    """A replacement for a module's function. Like a built-in, it does not become a method as a class attribute."""

    def __init__(self, module: Any, name: str, call: Callable[..., Any]) -> None:
        functools.update_wrapper(self, getattr(module, name))
        self.__module__, self._name, self._call = module.__name__, name, call

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        return self._call(*args, **kwargs)

    def __reduce__(self) -> str:
        return self._name


class ProcessState:
    """The changes that jobs have made to this process, and their undo functions.

    Attributes:
        changes: Undo functions, by thread and changed setting. Usually empty.
        on_irreversible: A callback, called within a job, with a description of an irreversible change.
    """

    def __init__(self) -> None:
        self.changes: dict[tuple[int, object], Undo] = {}
        self.on_irreversible: Callable[[str], None] = lambda _: None
        self._is_watching = False
        self._modules = 0
        self._watched: set[str] = set()
        self._begin()
        at_fork(after_in_child=self._begin)

    def _begin(self) -> None:
        self._lock = new_rlock()  # after a fork the old one may belong to a thread that is not here

    def watch(self) -> None:
        """Wrap the functions that change the process. Call before importing the app, which may keep references."""
        self.watch_calls(os, "chdir", _folder)
        self.watch_calls(os, "fchdir", _folder)
        self.watch_calls(os, "umask", _mask)
        for name in ("putenv", "unsetenv"):  # os.environ calls these two
            self.watch_calls(os, name, _variable, by_argument=True, unless=is_importing)  # a module is imported once
        if "setitimer" in _calls:
            self.watch_calls(signal, "alarm", lambda *_: lambda: _calls["setitimer"](_calls["ITIMER_REAL"], 0))
            self.watch_calls(
                signal, "setitimer", lambda which, *_: lambda: _calls["setitimer"](which, 0), by_argument=True
            )
        self.watch_calls(signal, "signal", _handler, by_argument=True)
        self.watch_calls(socket, "setdefaulttimeout", _timeout)
        with suppress(ImportError):  # Windows has none
            self.watch_calls(import_module("resource"), "setrlimit", lambda *_: None)
        for name in LASTING:
            self.watch_calls(os, name, lambda *_: None)

    def watch_loaded(self) -> None:
        """Wrap the functions of slow-to-import modules that have been imported by now."""
        self._modules = len(sys.modules)
        for name, watch in _LATE.items():
            if name in sys.modules and name not in self._watched:
                if (module := imported(name)) is None:
                    self._modules = 0  # check again, even if no further module is imported
                    continue
                self._watched.add(name)
                undo = watch(self, module)
                if self._is_watching:  # a job has imported it, and may have used it
                    undo()

    def watch_calls(
        self,
        module: Any,
        name: str,
        before: Callable[..., Undo | None],
        *,
        by_argument: bool = False,
        unless: Callable[[], bool] = lambda: False,
    ) -> None:
        """Wrap one function. `before` captures the state and returns an undo function, or None if there is none."""
        function = getattr(module, name, None)
        if function is None:  # not on this system
            return

        def recording(*args: Any, **kwargs: Any) -> Any:
            key: tuple[int, object] = (threading.get_ident(), name)
            undo = None
            with self._lock, suppress(TypeError, ValueError):  # the function itself refuses bad arguments
                given = _by_position(function, args, kwargs) if kwargs else args
                if by_argument:
                    key = (threading.get_ident(), (name, given[:1]))
                if self._is_watching and key not in self.changes and not unless():
                    undo = before(*given)
                    if undo is None:
                        self.on_irreversible(f"what {module.__name__}.{name} changed")
                    self.changes[key] = undo or _nothing
            try:
                return function(*args, **kwargs)
            except Exception as error:
                if undo is not None:
                    with self._lock:
                        if key in self.changes:
                            self.changes[key] = functools.partial(_undo_refused, undo, type(error))
                raise

        install(module.__name__, lambda _: _Patch(module, name, recording), name, owner=module)
        if function in os.supports_fd:
            os.supports_fd.add(getattr(module, name))

    def settle(self) -> None:
        """Take the current state as the baseline for every job."""
        self._path, self._path_then = sys.path, list(sys.path)
        self._stdout, self._stderr = sys.stdout, sys.stderr
        self.locale = _locale.setlocale(_locale.LC_ALL)
        self._is_watching = True

    def after_single_job(self) -> str:
        """Undo the changes of a job that ran alone. Return any irreversible one that is not reported yet."""
        if self.changes or len(sys.modules) != self._modules:
            self.after_all()
        if sys.path is not self._path or self._path != self._path_then:
            self._restore_path()
        if sys.stdout is not self._stdout or sys.stderr is not self._stderr:
            sys.stdout, sys.stderr = self._stdout, self._stderr
            if not (_is_whole(sys.stdout) and _is_whole(sys.stderr)):
                return "sys.stdout or sys.stderr, which it detached"
        return ""

    def after_job(self, _run: object = None) -> None:
        """Undo the calling thread's changes, and leave those of other threads."""
        if len(sys.modules) != self._modules:
            self.watch_loaded()
        if self.changes:
            self.restore(threading.get_ident())

    def after_all(self) -> None:
        """Undo all threads' changes. No job may be running."""
        if len(sys.modules) != self._modules:
            self.watch_loaded()
        if self.changes:
            self.restore()

    def restore(self, thread: int | None = None) -> None:
        """Undo changes, the newest first: of one thread, or all."""
        with self._lock:
            self._is_watching = False
            try:
                for key in [key for key in reversed(self.changes) if thread in {None, key[0]}]:
                    self.changes.pop(key)()
            finally:
                self._is_watching = True

    def _restore_path(self) -> None:
        """Restore sys.path, with added folders at the end, as a module imported from there may import more."""
        added = [folder for folder in sys.path if folder not in self._path_then]
        self._path_then = [*self._path_then, *added]
        self._path[:] = self._path_then
        sys.path = self._path


surroundings: Final = ProcessState()
"""The instance for this process."""


def _nothing() -> None:
    """Stand in for the undo function of an irreversible change."""


def _by_position(function: Callable[..., Any], args: tuple[Any, ...], kwargs: dict[str, Any]) -> tuple[Any, ...]:

    try:
        return signature_of(function).bind(*args, **kwargs).args
    except ValueError:  # it has no signature
        return (*args, *kwargs.values())


def _undo_refused(undo: Undo, kind: type[Exception]) -> None:
    """Undo after a call that raised. The undo may be refused in the same way, as `signal.signal` is in a thread."""
    with suppress(kind):
        undo()


def _is_whole(stream: Any) -> bool:
    """Return False if a job has detached the text stream, which makes it unusable."""
    try:
        return stream.buffer is not None
    except ValueError:
        return False


# Functions that capture state and return its undo function ------------------------------------------------------------


def _folder(*_: object) -> Undo:
    if "fchdir" not in _calls:
        path = os.getcwd()  # noqa: PTH109 - as above, without pathlib
        return lambda: _chdir(path)
    folder = os.open(".", _PLACE)

    def undo() -> None:
        _calls["fchdir"](folder)
        os.close(folder)

    return undo


def _mask(*_: object) -> Undo:
    mask = _umask(0o077)
    _umask(mask)
    return lambda: _umask(mask)


def _variable(name: str | bytes, *_: object) -> Undo:
    key = os.fsdecode(name)
    value = os.environ.get(key)

    def undo() -> None:
        if value is None:
            os.environ.pop(key, None)
        else:
            os.environ[key] = value
        if key == "TZ" and "tzset" in _calls:
            _calls["tzset"]()

    return undo


def _handler(number: int, *_: object) -> Undo:
    handler = signal.getsignal(number)
    return lambda: handler is None or _signal(number, handler)  # None: it is not Python's


def _timeout(*_: object) -> Undo:
    timeout_s = socket.getdefaulttimeout()
    return lambda: socket.setdefaulttimeout(timeout_s)


def _language(setlocale: Callable[..., str], category: int, *_: object) -> Undo:
    before = setlocale(category)
    return lambda: setlocale(category, before)


# Modules that are watched once they are there; each returns how to undo what was done before --------------------------


def _watch_locale(here: ProcessState, module: Any) -> Undo:
    here.watch_calls(module, "setlocale", functools.partial(_language, module.setlocale), by_argument=True)
    return lambda: _locale.setlocale(_locale.LC_ALL, here.locale)


def _watch_random(here: ProcessState, module: Any) -> Undo:
    """Wrap `seed` of `random` or `numpy.random`."""
    seed: Undo = module.seed
    here.watch_calls(module, "seed", lambda *_: seed)
    return seed


def _watch_asyncio(here: ProcessState, module: Any) -> Undo:
    for one in (module, module.events):
        here.watch_calls(one, "set_event_loop_policy", keep_policy)
    return lambda: setattr(module.events, "_event_loop_policy", None)


_LATE: Final[dict[str, Callable[[ProcessState, Any], Undo]]] = {
    "locale": _watch_locale,
    "random": _watch_random,
    "numpy.random": _watch_random,
    "asyncio": _watch_asyncio,
}


# Event loops that a job leaves in its thread, where the next one would find them.


class _Baseline(threading.local):
    """The loops that the app's start has left in this thread: one that counts as running, and the current one."""

    running: Any = None
    current: Any = None


_baseline: Final = _Baseline()


def running_loop() -> Any:
    """Return the calling thread's running event loop, or None."""
    events = imported("asyncio.events")
    return None if events is None else events._get_running_loop()  # noqa: SLF001 - the public one raises


def set_running_loop(loop: Any) -> None:
    """Make a loop, or None, the calling thread's running one."""
    sys.modules["asyncio.events"]._set_running_loop(loop)  # noqa: SLF001 - made for those who write loops


def _policy_state() -> Any:
    events = imported("asyncio.events")
    return None if events is None else getattr(events._event_loop_policy, "_local", None)  # noqa: SLF001 - the public ways make a policy or a loop


def settle_loops() -> None:
    """Take the calling thread's loops as the baseline for its jobs."""
    _baseline.running, _baseline.current = running_loop(), getattr(_policy_state(), "_loop", None)


def in_loop() -> bool:
    """Return True if this thread runs an event loop now, which may be that of other jobs, too."""
    return running_loop() not in {None, _baseline.running}


@contextmanager
def loop_suspended() -> Generator[None]:
    """Let another loop run in this thread. That of Playwright's sync API counts as running, but waits in a greenlet."""
    loop = running_loop()
    set_running_loop(None)
    try:
        yield
    finally:
        set_running_loop(loop)


def any_left() -> bool:
    """Return True if the calling thread may have loop state to clean up. It is cheap, as it runs after each job."""
    events: Any = sys.modules.get("asyncio.events")
    if events is None:
        return False
    try:
        policy = events._event_loop_policy  # noqa: SLF001 - the public ways make a policy or a loop
        current = None if policy is None else policy._local._loop  # noqa: SLF001 - as above
        return events._get_running_loop() is not None or current is not None or _baseline.current is not None  # noqa: SLF001 - as above
    except AttributeError:  # it is being imported, or the policy is a custom one: do the full check
        return True


def forget_running() -> bool:
    """Clear a running loop that a job left in this thread. Return True if so, as parts of it may remain.

    Playwright's sync API leaves one, unless it is stopped: in a greenlet, which comes back when Python collects it.
    """
    if not in_loop():
        return False
    set_running_loop(None)
    return True


def forget_closed() -> None:
    """Reset a loop that a job closed in this thread, so that asyncio.get_event_loop() acts as at the start."""
    local = _policy_state()
    if local is not None and (local._loop is None or local._loop.is_closed()):  # noqa: SLF001 - no public API reads it
        local._loop = None if _baseline.current is None or _baseline.current.is_closed() else _baseline.current  # noqa: SLF001 - as above


def keep_policy(*_: object) -> Any:
    """Return a function that restores the current event loop policy."""
    events: Any = sys.modules["asyncio.events"]
    policy = events._event_loop_policy  # noqa: SLF001 - the public getter creates one, and is deprecated
    return lambda: setattr(events, "_event_loop_policy", policy)
