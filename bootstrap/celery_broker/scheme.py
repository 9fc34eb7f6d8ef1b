"""Registration of `callboard://` with kombu, and the imports that a first send needs.

kombu has no entry point for transports, but it loads those of `kombu.serializers` when it is imported. This module is
one, so programs without kombu never see it.

Senders such as Airflow limit a send by a signal whose handler raises. The imports take much of that time, and a driver
whose import was interrupted stays broken. So they are done when the app is finalized, and with signals deferred.
"""

from __future__ import annotations

import logging
import signal
import sys
from contextlib import ExitStack, contextmanager, suppress
from functools import cache
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

from kombu.transport import TRANSPORT_ALIASES

if TYPE_CHECKING:
    from collections.abc import Generator

NO_SERIALIZER: Final = (None, None, "application/x-callboard-none")
"""The entry point's value. Without an encoder and a decoder, nothing can use it."""
_BUILTIN_TASKS: Final = "celery.app.builtins"
_INTERRUPTS: Final = ("SIGALRM", "SIGINT", "SIGTERM", "SIGUSR1")


@contextmanager
def _signals_deferred() -> Generator[None]:
    """Run Python's signal handlers only after the block. A signal mask would not do: other threads take signals too."""
    with ExitStack() as deferred, ExitStack() as restore:

        def defer(number: int, _frame: object) -> None:
            deferred.callback(signal.raise_signal, number)

        for number in signal.Signals:
            if number.name in _INTERRUPTS and callable(signal.getsignal(number)):
                with suppress(ValueError):  # not the main thread, which alone runs handlers
                    restore.callback(signal.signal, number, signal.signal(number, defer))
        yield


@cache
def _import_sender() -> Any:
    """Import all that a send needs, and return the transport's class."""
    with _signals_deferred():
        import_module("callboard.celery_broker.backend")
        import_module("callboard.connections").import_default_store()
        import_module("callboard.celery_broker.replayed_sends").install()
        return import_module("callboard.celery_broker.transport").Transport


def _on_finalize(app: Any) -> None:
    if app.main == "default" and not app.set_as_current:
        return  # Celery's fallback app, which gevent finalizes before it has patched what drivers import
    if str(app.conf.broker_write_url).startswith("callboard:"):
        _import_sender()
        if (other := app.conf.broker_transport) and other != "callboard":
            logging.getLogger("callboard.celery_broker").warning(
                "The setting broker_transport=%r overrides the address callboard://: remove it to use callboard", other
            )


def _watch_apps() -> None:
    import_module("celery._state").connect_on_app_finalize(_on_finalize)


class _CeleryImportHook:
    """An import hook that finds nothing. It waits until Celery, which imports kombu first, can take a callback."""

    def find_spec(self, name: str, *_: object, **__: object) -> None:
        """Register the callback at the right import, and remove this hook."""
        if name == _BUILTIN_TASKS:
            sys.meta_path = [finder for finder in sys.meta_path if finder is not self]  # the old list is in use
            _watch_apps()


def __getattr__(name: str) -> Any:
    """Give kombu the transport."""
    if name != "Transport":
        raise AttributeError(name)
    return _import_sender()


TRANSPORT_ALIASES.setdefault("callboard", f"{__name__}:Transport")
if _BUILTIN_TASKS in sys.modules:
    _watch_apps()
else:
    sys.meta_path.insert(0, _CeleryImportHook())
