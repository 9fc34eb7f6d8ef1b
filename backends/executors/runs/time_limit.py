"""Time limits for a part of a job, raised in the thread that runs it."""

from __future__ import annotations

import signal
import threading
import time
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.locks import new_lock
from callboard.backends.system import known

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Sequence

    Interrupt = Callable[[type[BaseException]], None]

_SIGNAL: Final[int | None] = known(signal, "SIGUSR1").get("SIGUSR1")


@contextmanager
def raising(due: Sequence[tuple[float, type[BaseException] | Callable[[Interrupt], None]]]) -> Generator[None]:
    """Raise each exception in this thread after its number of seconds, unless the block has ended.

    A function in place of an exception is called in another thread, with the means to raise one.
    """
    if not due:
        yield
        return
    begun_s, over, lock = time.monotonic(), threading.Event(), new_lock()
    with _interrupter() as interrupt:

        def watch() -> None:
            for after_s, kind in due:
                over.wait(begun_s + after_s - time.monotonic())
                with lock:
                    if over.is_set():
                        return
                    if isinstance(kind, type):
                        interrupt(kind)
                    else:
                        kind(interrupt)

        watcher = threading.Thread(target=watch, name="callboard-limit", daemon=True)
        watcher.start()
        try:
            yield
        finally:
            with lock:
                over.set()
            watcher.join()


@contextmanager
def _interrupter() -> Generator[Interrupt]:
    """Yield a function that raises in this thread. It uses a signal if possible, which also ends blocking calls."""
    send: Any = known(signal, "pthread_kill").get("pthread_kill")
    if _SIGNAL is None or send is None or threading.current_thread() is not threading.main_thread():
        from callboard.backends.interpreter.thread_interrupt import interrupter  # noqa: PLC0415 - it loads ctypes

        yield interrupter()
        return
    pending: list[type[BaseException]] = []
    thread = threading.get_ident()

    def on_signal(number: int, frame: Any) -> None:
        if pending:
            raise pending.pop()
        if callable(before):  # a limit around this one
            before(number, frame)

    def interrupt(kind: type[BaseException]) -> None:
        pending.append(kind)
        send(thread, _SIGNAL)

    before: Any = signal.signal(_SIGNAL, on_signal)
    try:
        yield interrupt
    finally:
        signal.signal(_SIGNAL, before or signal.SIG_DFL)
