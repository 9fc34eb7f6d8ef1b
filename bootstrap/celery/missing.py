"""Import errors with remedies for the parts of Celery that `callboard.celery` lacks. `check` uses the same texts."""

from __future__ import annotations

import sys
from types import ModuleType
from typing import Any, Final

from callboard.backends.interpreter.frames import is_from_import, module_being_found

_PACKAGE: Final = "callboard.celery"
_HOOKS: Final = "use the signals worker_init and worker_process_init, or @callboard.on_node_start and on_child_start"
_COMMANDS: Final = "Celery's command line is not available: callboard node --app MODULE"
_NODES: Final = "callboard's nodes run the tasks"
_SHARED: Final = "Celery 5 has no such module either: use shared_task"
_STORE: Final = "results are in callboard's store: ask AsyncResult(id), or callboard.connect().job(id)"
_WHY: Final = {
    "__version__": "there is no Celery version: use callboard.__version__",
    "app.amqp": "there is no broker: name a queue",
    "app.backends": _STORE,
    "app.control": "ask callboard.Client().status(), or use callboard's commands (callboard --help)",
    "app.defaults": "read app.conf, which has the defaults",
    "app.log": "nodes have logs of their own (--log-format, --log-file); the signal setup_logging is sent",
    "app.registry": "app.tasks has the tasks by name",
    "app.trace": f"{_NODES}: use the signals task_prerun, task_postrun and task_failure",
    "apps": _COMMANDS,
    "backends": _STORE,
    "beat": "nodes fire the entries of beat_schedule; add others with callboard.Scheduler",
    "bin": _COMMANDS,
    "bootsteps": f"a node has no bootsteps: {_HOOKS}",
    "concurrency": f"{_NODES}: choose how with --executor",
    "contrib.abortable": "stop a task that runs with AsyncResult(id).revoke(terminate=True)",
    "contrib.django": "each task has delay_on_commit(): take the base class out, or derive from Task",
    "contrib.migrate": "there is no broker: let Celery's workers empty their queues",
    "contrib.rdb": "run the task where a debugger reaches it: callboard replay ID",
    "contrib.testing": "test with start_worker, the fixtures of contrib.pytest, or callboard.testing",
    "decorators": _SHARED,
    "events": "nodes have events of their own: callboard events",
    "fixups": "nodes set Django up by themselves",
    "loaders": "name the modules in the setting imports, or by autodiscover_tasks()",
    "platforms": f"{_NODES}, and manage signals and processes themselves",
    "security": "callboard encrypts and signs with its own keys: see its manual, Security",
    "task": _SHARED,
    "utils": "it is an internal helper of Celery: use Python's library, or write the few lines in your project",
    "utils.time": "it is an internal helper of Celery: use datetime and zoneinfo; for exponential "
    "backoff, retry_backoff",
    "worker": f"{_NODES}: a task's on_failure and on_retry, and the signals, report its outcome",
}
_ELSE: Final = (
    "callboard does not support this part of Celery: do without it; the manual's migration guide says what "
    "works, and `callboard celery check` finds each such use"
)


def why_missing(name: str) -> str:
    """Return the reason and remedy for a missing name, given relative to the package, such as `utils.time.rate`."""
    while name and name not in _WHY:
        name = name.rpartition(".")[0]
    return _WHY.get(name, _ELSE)


def _message(whole: str) -> str:
    return f"there is no {whole}: {why_missing(whole.removeprefix(f'{_PACKAGE}.'))}"


class _LastFinder:
    """The last import finder, consulted only for modules that no other one finds."""

    @staticmethod
    def find_spec(fullname: str, path: object = None, target: object = None) -> None:
        """Raise ModuleNotFoundError for a module below the package."""
        del path, target
        if fullname.startswith(f"{_PACKAGE}."):
            # Omit `name`: with it, `from package import module` would replace this message with Python's own.
            raise ModuleNotFoundError(_message(fullname))


class _Module(ModuleType):
    """A module of the package that explains its missing attributes."""

    def __getattr__(self, name: str) -> Any:
        whole = f"{self.__name__}.{name}"
        if name == "__path__" and (wanted := module_being_found()):
            # As in `import callboard.celery.worker.request`: `worker` is not a package here, so no finder would run.
            raise ModuleNotFoundError(_message(wanted))
        if (name.startswith("__") and name != "__version__") or whole in sys.modules:
            raise AttributeError(f"module {self.__name__!r} has no attribute {name!r}")
        # `from module import name` discards an AttributeError's message, but hasattr() tolerates no other error.
        if is_from_import():
            raise ImportError(_message(whole), name=self.__name__)
        raise AttributeError(_message(whole))

    def __setattr__(self, name: str, value: Any) -> None:
        """Convert submodules that are imported later, which Python sets as attributes of their package."""
        _adopt(value)
        super().__setattr__(name, value)


def _adopt(module: object) -> None:
    if type(module) is ModuleType and f"{module.__name__}.".startswith(f"{_PACKAGE}."):
        module.__class__ = _Module


def explain_what_is_missing() -> None:
    """Install the hooks that explain failed imports from the package."""
    if not any(isinstance(finder, _LastFinder) for finder in sys.meta_path):
        sys.meta_path.append(_LastFinder())
    for name, module in list(sys.modules.items()):
        if name.startswith(_PACKAGE):
            _adopt(module)
