"""The app: `Celery("proj")`, its settings, and the tasks that it has."""

from __future__ import annotations

import os
import sys
import threading
import uuid
import warnings
from functools import cache, cached_property
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NoReturn, Self

from callboard.backends.executors.app import SCRIPT_NAME
from callboard.celery import canvas, signals
from callboard.celery.app.annotations import annotate
from callboard.celery.app.builtins import BUILT_IN
from callboard.celery.app.control import Control
from callboard.celery.app.log import Logging
from callboard.celery.app.missing import Missing
from callboard.celery.app.task import Task, with_autoretry
from callboard.celery.current import apps, get_current_app, running_task
from callboard.celery.exceptions import ImproperlyConfigured, NotKept, NotRegistered, Unsupported
from callboard.celery.jobs import declare
from callboard.celery.local import Proxy, direct
from callboard.celery.options import check_options
from callboard.celery.publish import family, publish
from callboard.celery.result import AsyncResult, GroupResult, ResultSet
from callboard.celery.settings import Settings, read, settings_of, source_of
from callboard.celery.workflows import start_flow
from callboard.celery.zones import zone_name
from callboard.core.definitions.calls import positional_names
from callboard.core.registry import origin_of
from callboard.core.scheduling.cron import zone

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from datetime import tzinfo

_SHORT: Final = {"backend": "result_backend", "broker": "broker_url"}
"""Arguments of an app that are settings."""
_OWN_PARTS: Final = ("loader", "amqp", "events", "log", "control", "tasks")
"""App arguments that replace one of Celery's classes with a custom one."""
_NOT_SETTINGS: Final = frozenset({*_OWN_PARTS, "fixups", "autofinalize", "strict_typing", "changes"})
_NO_BROKER: Final = "there is no broker: push with send_task, and monitor with callboard.Client().status()"
_NODES: Final = "nodes do that: callboard node --app MODULE"


class Tasks(dict[str, Any]):
    """An app's tasks by name."""

    def __missing__(self, name: str) -> NoReturn:
        raise NotRegistered(name)

    def regular(self) -> dict[str, Any]:
        """Return the project's tasks, without the built-in ones."""
        return {name: task for name, task in self.items() if not name.startswith("celery.")}


class Celery:
    """A replacement for `celery.Celery` whose tasks run as callboard jobs.

    Args:
        main: The name prefix for tasks that are defined in a script.
        config_source: An object with settings, as for `config_from_object`.
        namespace: The prefix of its settings' names.
        task_cls: The base class of tasks, or its import path.
        set_as_current: Make this the app of `shared_task` and `current_app`. Defaults to True.
        **settings: Settings, singly or as the dict `changes`. Celery's other arguments are ignored.

    Raises:
        Unsupported: A setting is not supported.
    """

    amqp = Missing(_NO_BROKER)
    connection = Missing(_NO_BROKER)
    connection_for_read = Missing(_NO_BROKER)
    connection_for_write = Missing(_NO_BROKER)
    connection_or_acquire = Missing(_NO_BROKER)
    broker_connection = Missing(_NO_BROKER)
    pool = Missing(_NO_BROKER)
    producer_pool = Missing(_NO_BROKER)
    producer_or_acquire = Missing(_NO_BROKER)
    events = Missing("nodes have events of their own: callboard events --follow")
    loader = Missing("app.load_modules() imports the modules of tasks")
    user_options = Missing("Celery's command line is not available: read an environment variable")
    setup_security = Missing("callboard encrypts and signs with its own keys: see its manual, Security")
    steps = Missing(
        "a node runs no bootsteps: use the signals worker_init and worker_process_init, or --monitor for probes"
    )
    Worker = Missing(_NODES)
    WorkController = Missing(_NODES)
    Beat = Missing(_NODES)

    def __init__(
        self,
        main: str | None = None,
        *_: Any,
        set_as_current: bool = True,
        task_cls: Any = None,
        config_source: Any = None,
        namespace: str | None = None,
        **settings: Any,
    ) -> None:
        """Create the app without importing or connecting to anything."""
        self.main = main
        self.conf = Settings(first_asked=self._configure)
        self.namespace = namespace
        self.log = Logging()
        self.finalized = False
        self.on_configure = signals.Signal("on_configure")
        self.on_after_configure = signals.Signal("on_after_configure")
        self.on_after_finalize = signals.Signal("on_after_finalize")
        self.on_after_fork = signals.Signal("on_after_fork")
        self._tasks = Tasks()
        self._waiting: list[Proxy] = []
        self._modules: list[tuple[Any, str]] = []
        self._task_class = task_cls
        self._finalizing = False
        self._periodic: dict[str, Any] = {}
        self._oid = uuid.uuid4()
        self.configured = False
        self.strict_typing = settings.get("strict_typing", True)
        for name in _OWN_PARTS:
            if settings.get(name) is not None:
                warnings.warn(f"Celery({name}=...) is not used: callboard has its own", NotKept, stacklevel=2)
        for name, value in {**settings, **dict(settings.get("changes") or {})}.items():
            if value is not None and name not in _NOT_SETTINGS:
                self.conf[_SHORT.get(name, name)] = value
        if config_source is not None:
            self.config_from_object(config_source)
        elif os.environ.get("CELERY_CONFIG_MODULE"):
            self.config_from_envvar("CELERY_CONFIG_MODULE")
        apps.add(self)
        if set_as_current:
            self.set_current()

    # Settings

    def config_from_object(
        self,
        obj: Any,
        silent: bool = False,  # noqa: FBT001, FBT002
        force: bool = False,  # noqa: FBT001, FBT002 - Celery's signature
        namespace: str | None = None,
    ) -> None:
        """Load settings from an object when they are first needed.

        Args:
            obj: An object or module with settings as attributes, a dict, or an import path (`django.conf:settings`).
            silent: Ignore a module that can't be imported.
            force: Load the settings now.
            namespace: The prefix of their names, such as "CELERY".
        """
        prefix = self.namespace = namespace or self.namespace
        source = cache(lambda: source_of(obj, silent=silent))
        self.conf.load_from(lambda: settings_of(source(), prefix), lambda name: read(source(), name))
        if force:
            self.conf.set_by_project()

    def config_from_envvar(self, variable_name: str, silent: bool = False, force: bool = False) -> None:  # noqa: FBT001, FBT002 - Celery's signature
        """Load settings from the module that an environment variable names.

        Args:
            variable_name: The variable's name.
            silent: Ignore an unset variable, or a module that can't be imported.
            force: Load the settings now.

        Raises:
            ImproperlyConfigured: The variable is not set.
        """
        module = os.environ.get(variable_name)
        if module:
            self.config_from_object(module, silent=silent, force=force)
        elif not silent:
            raise ImproperlyConfigured(f"{variable_name} names no settings module")

    def add_defaults(self, settings: Any) -> None:
        """Add defaults for settings that the project does not set. `settings` is a dict, or a function for one."""
        given: Any = settings() if callable(settings) else settings
        self.conf.add_defaults(given)

    def autodiscover_tasks(self, packages: Any = None, related_name: str = "tasks", force: bool = False) -> None:  # noqa: FBT001, FBT002 - Celery's signature
        """Make nodes import the task modules of packages.

        Args:
            packages: Package names, or a function that returns them. Defaults to Django's installed apps.
            related_name: The module to import from each package. Defaults to "tasks".
            force: Import the modules now.
        """
        self._modules.append((packages, related_name))
        if force:
            self.load_modules()

    def load_modules(self) -> None:
        """Import what the settings and `autodiscover_tasks` name."""
        for name in (*(self.conf.include or ()), *(self.conf.imports or ())):
            import_module(name)
        signals.import_modules.send(self)
        for packages, related in self._modules:
            given: Any = packages() if callable(packages) else packages
            for package in _django_apps() if given is None else [given] if isinstance(given, str) else given:
                _import_related(package, related)

    # Tasks

    def task(self, *args: Any, **options: Any) -> Any:
        """Register a function as a task: `@app.task`, or `@app.task(bind=True, max_retries=5)`.

        The task is created on first use, so the app can be configured until then.

        Args:
            *args: The function, when the decorator is used without parentheses.
            **options: Celery's task options, such as `name`, `bind`, `base` and the attributes of `Task`.

        Returns:
            The task, or a decorator that makes one.

        Raises:
            Unsupported: An option is not supported.
            InvalidJob: A job that is not a Celery task has this name.
        """
        options.pop("shared", None)
        options.pop("lazy", None)
        check_options(options)

        def decorate(function: Callable[..., Any]) -> Any:
            name = options.get("name") or self.gen_task_name(function.__name__, function.__module__)
            declare(name, function.__module__, function.__doc__, positional_names(function, bool(options.get("bind"))))
            if self.finalized:
                return self._get_or_create(name, function, options)
            proxy = Proxy(cache(lambda: self._get_or_create(name, function, options)))
            self._waiting.append(proxy)
            return proxy

        return decorate(args[0]) if args else decorate

    def _get_or_create(self, name: str, function: Callable[..., Any], options: Mapping[str, Any]) -> Task:
        """Return the task with this name, creating it if needed. The first definition wins, as in Celery."""
        present = self._tasks.get(name)
        if present is not None and origin_of(present.run) != origin_of(function):
            warnings.warn(
                f"two tasks are named {name!r}: {'.'.join(origin_of(present.run))} runs, and "
                f"{'.'.join(origin_of(function))} does not; give one another name",
                NotKept,
                stacklevel=4,
            )
        if present is None:
            base = options.get("base") or self.Task
            attributes = {key: value for key, value in options.items() if key not in ("base", "bind", "name")}
            kind = type(
                function.__name__,
                (base,),
                {
                    **attributes,
                    "name": name,
                    "run": function if options.get("bind") else staticmethod(function),
                    "__doc__": function.__doc__,
                    "__module__": function.__module__,
                    "__wrapped__": staticmethod(function),
                    "abstract": False,
                },
            )
            self._add(kind())
        found: Task = self._tasks[name]
        return found

    def _add(self, task: Any) -> Any:
        task.app = self
        self._tasks[task.name] = task
        if not self.strict_typing and task.typing is None:
            task.typing = False
        annotate(task)
        with_autoretry(task)
        task.on_bound(self)
        return task

    def register_task(self, task: Any, **_: Any) -> Any:
        """Register a class-based task, given as a class or an instance, and return the instance."""
        task = task() if isinstance(task, type) else task
        task.name = task.name or self.gen_task_name(type(task).__name__, type(task).__module__)
        declare(task.name, type(task).__module__, type(task).__doc__, positional_names(task.run))
        return self._add(task)

    def gen_task_name(self, name: str, module: str) -> str:
        """Return a task name such as `proj.tasks.add`. For a script, `main` or the file's name is the prefix."""
        if _is_script(module):
            module = self.main or Path(getattr(sys.modules.get(module), "__file__", None) or "main").stem
        return f"{module}.{name}"

    @property
    def Task(self) -> Any:  # noqa: N802 - Celery's name
        """The base class of this app's tasks."""
        if isinstance(self._task_class, str):
            module, _, name = self._task_class.replace(":", ".").rpartition(".")
            self._task_class = getattr(import_module(module), name)
        return self._task_class or Task

    @Task.setter
    def Task(self, value: Any) -> None:  # noqa: N802 - Celery's name
        self._task_class = value

    def finalize(self, auto: bool = False) -> None:  # noqa: FBT001, FBT002 - Celery's signature
        """Create all pending tasks now, including those of `shared_task`."""
        del auto
        if self.finalized:
            return
        self.finalized = self._finalizing = True
        try:
            for constructor in list(apps.shared.values()):
                constructor(self)
            while self._waiting:
                direct(self._waiting.pop(0))
        finally:
            self._finalizing = False
        self._configure()
        self.on_after_finalize.send(self)

    def _configure(self) -> None:
        """Send the configuration signals: at the first read of a setting, and at `finalize` for later receivers."""
        if self._finalizing:  # receivers use tasks, of which some are not made yet
            return
        self.on_configure.send_once(self)
        self.configured = True
        self.conf.set_by_project()
        self._add_periodic()
        self.on_after_configure.send_once(self, source=self.conf)

    @property
    def tasks(self) -> Tasks:
        """All tasks by name."""
        self.finalize()
        return self._tasks

    # Calls

    def send_task(self, name: str, args: Any = None, kwargs: Any = None, **options: Any) -> AsyncResult:
        """Enqueue a task by name, even if this process does not define it.

        Args:
            name: The task's name.
            args: Its positional arguments.
            kwargs: Its keyword arguments.
            **options: As for `Task.apply_async`.

        Returns:
            The task's `AsyncResult`.
        """
        given = {key: value for key, value in options.items() if value is not None}
        return AsyncResult(
            publish(self, None, name, tuple(args or ()), dict(kwargs or {}), {**family(), **given}),
            app=self,
            task_name=name,
        )

    def start_flow(self, whole: Any, args: Any, kwargs: Any, options: Mapping[str, Any]) -> Any:
        """Push a chain, group or chord; see `callboard.celery.workflows`."""
        return start_flow(self, whole, args, kwargs, options)

    def signature(self, *args: Any, **kwargs: Any) -> Any:
        """See `callboard.celery.signature`."""
        kwargs.setdefault("app", self)
        return canvas.signature(*args, **kwargs)

    subtask = signature

    def AsyncResult(self, id: str, **kwargs: Any) -> AsyncResult:  # noqa: A002, N802 - Celery's names
        """Return the `AsyncResult` for a task id."""
        kwargs.setdefault("app", self)
        return AsyncResult(id, **kwargs)

    @property
    def GroupResult(self) -> type[GroupResult]:  # noqa: N802 - Celery's name
        """The `GroupResult` class, as in `app.GroupResult.restore(id)`."""
        return GroupResult

    def ResultSet(self, *args: Any, **kwargs: Any) -> ResultSet:  # noqa: N802 - Celery's name
        """Create a `ResultSet`."""
        return ResultSet(*args, **kwargs)

    def add_periodic_task(
        self, schedule: Any, sig: Any, args: Any = (), kwargs: Any = None, name: str | None = None, **options: Any
    ) -> str:
        """Add a beat entry. Call this from a receiver of `on_after_configure`, or before a node starts.

        Args:
            schedule: Seconds, a timedelta, or a `crontab` or `schedule`.
            sig: The signature to enqueue.
            args: Positional arguments to put before the signature's.
            kwargs: Keyword arguments that override the signature's.
            name: The entry's name. Defaults to the signature's repr.
            **options: As for `Task.apply_async`.

        Returns:
            The entry's name.
        """
        sig = canvas.signature(sig, app=self)
        entry = {
            "schedule": schedule,
            "task": sig.task,
            "args": (*args, *sig.args),
            "kwargs": {**sig.kwargs, **(kwargs or {})},
            "options": {**sig.options, **options},
        }
        name = name or repr(sig)
        self._periodic[name] = entry
        if self.configured:
            self._add_periodic()
        return name

    def _add_periodic(self) -> None:
        """Merge pending entries into `beat_schedule`. Before configuration, a later assignment would drop them."""
        entries, self._periodic = self._periodic, {}
        if entries:
            self.conf.beat_schedule = {**(self.conf.beat_schedule or {}), **entries}

    # Other attributes of Celery's app

    def set_current(self) -> None:
        """Make this the app of `shared_task` and `current_app`."""
        apps.current = self

    set_default = set_current

    @property
    def current_task(self) -> Any:
        """The currently running task, or None."""
        return running_task()

    @property
    def timezone(self) -> tzinfo:
        """The time zone of beat entries."""
        return zone(zone_name(self.conf))

    @property
    def oid(self) -> str:
        """An id for this app in this process."""
        return str(uuid.uuid5(self._oid, str(os.getpid())))

    @property
    def thread_oid(self) -> str:
        """An id for this app in this thread."""
        return str(uuid.uuid5(self._oid, f"{os.getpid()}:{threading.get_ident()}"))

    @cached_property
    def control(self) -> Control:
        """The interface for revoking tasks and inspecting nodes. Its other commands raise Unsupported."""
        return Control(self)

    def start(self, argv: Any = None) -> NoReturn:
        """Raise Unsupported: start a worker with `callboard node`."""
        del argv
        raise Unsupported("Celery's command line is not available: callboard node --app MODULE")

    worker_main = start

    def close(self) -> None:
        """Do nothing: callboard manages the store's connections."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"<Celery {self.main or 'default'}>"


def shared_task(*args: Callable[..., Any], **options: Any) -> Any:
    """Register a function as a task of every app: `@shared_task`. Returns and raises as `Celery.task`.

    Args:
        *args: The function, when the decorator is used without parentheses.
        **options: Task options, as for `Celery.task`.
    """
    check_options(options)

    def decorate(function: Callable[..., Any]) -> Any:
        module = function.__module__
        name = options.get("name") or (
            f"{module}.{function.__name__}"
            if not _is_script(module)
            else get_current_app().gen_task_name(function.__name__, module)
        )
        declare(name, module, function.__doc__, positional_names(function, bool(options.get("bind"))))
        apps.share(name, lambda app: app._get_or_create(name, function, options))  # noqa: SLF001 - as in app.task
        return Proxy(lambda: get_current_app().tasks[name])

    return decorate(args[0]) if args else decorate


def _is_script(module: str) -> bool:
    return module == "__main__" or module.startswith(SCRIPT_NAME)


def app_or_default(app: Any = None) -> Any:
    """Return `app`, or the current app if it is None."""
    return get_current_app() if app is None else app


def _django_apps() -> list[str]:
    try:
        registry = import_module("django.apps").apps
    except ImportError as error:
        raise ImproperlyConfigured(
            "autodiscover_tasks() needs packages where there is no Django: autodiscover_tasks(['proj'])"
        ) from error
    return [config.name for config in registry.get_app_configs()]


def _import_related(package: str, related: str) -> None:
    """Import `package.related` if it exists. Errors inside the module propagate."""
    name = f"{package}.{related}" if related else package
    try:
        import_module(name)
    except ModuleNotFoundError as error:
        if error.name is None or not (name == error.name or name.startswith(f"{error.name}.")):
            raise


for _name, _function in BUILT_IN.items():
    shared_task(name=_name)(_function)
apps.make = lambda: Celery("default", set_as_current=False)
