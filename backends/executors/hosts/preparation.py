"""Preparation of the app, which is the same in the fork server and in every spawned worker process."""

from __future__ import annotations

from dataclasses import asdict
from importlib import import_module
from typing import TYPE_CHECKING, Any, NamedTuple

from callboard.backends import job_secrets
from callboard.backends.executors.app import import_app, import_django_urls
from callboard.backends.executors.hosts.lifecycle_hooks import misspelt_queues, start_node
from callboard.backends.executors.ports import providers
from callboard.backends.executors.runs.aio import AsyncRunner, load_asyncio
from callboard.backends.executors.runs.error_records import in_a_line
from callboard.backends.interpreter import patches
from callboard.backends.interpreter.process_state import surroundings
from callboard.backends.interpreter.skipped_decorators import refuse_skipped_decorators
from callboard.backends.interpreter.thread_interrupt import watch_sleep
from callboard.core.definitions.annotations import has_own_type
from callboard.core.definitions.hooks import hooks
from callboard.core.registry import registry
from callboard.core.workflows.event_job import event_job

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.backends.executors.worker_process.output import Output


class AppSource(NamedTuple):
    """The app's modules, further folders to find them in, and the secrets that its environment hides."""

    modules: list[str]
    path: list[str]
    secrets: dict[str, list[str]]
    disabled_patches: list[str]
    queues: Sequence[str] = ()
    """The queues that the node serves."""
    skipped_hooks: Sequence[str] = ()
    """The on_node_start hooks without `once=` that this process does not repeat."""


class PreparedApp(NamedTuple):
    """The specs of the app's jobs as plain data, and warnings for the node's log."""

    specs: list[dict[str, Any]]
    warnings: list[str]
    unmarked_hooks: dict[str, list[str]]
    """See `NodeStart.unmarked`."""
    has_alert_hooks: bool


def prepare_app(source: AppSource, output: Output, *, is_first: bool) -> PreparedApp:
    """Import the app and run its on_node_start hooks. Raises what the import raises, AppNamesStore or HookFailed.

    `is_first` says that no other process of this node has done so. Raises InvalidJob for a skipped decorator.
    """
    job_secrets.keep(source.secrets)
    patches.configure(source.disabled_patches)
    surroundings.watch()
    watch_sleep()
    output.install()
    check_store = providers.watch_app_store() if is_first else list[str]
    import_app(source.modules, source.path)
    store_warnings = check_store()  # before the hooks, which must not run for a node that begins again
    surroundings.watch_loaded()
    warnings, unmarked_hooks = start_node(AsyncRunner().run, is_first=is_first, skipped=source.skipped_hooks)
    error = import_django_urls()  # after the hooks, one of which may set Django up
    if error is not None and is_first:
        warnings.append(
            f"Django's URLs can't be imported, so tasks that only they import are unknown: {in_a_line(error)}"
        )
    refuse_skipped_decorators(registry)
    load_asyncio(registry)
    surroundings.watch_loaded()
    specs = registry.specs()
    if is_first:
        warnings += store_warnings
        warnings += misspelt_queues(source.queues, {spec.options.queue for spec in specs})
    event_job()  # after the specs, as it is not one of the app's jobs
    if any(has_own_type(kind) for spec in specs for kind in spec.types.values()):
        import_module("callboard.core.definitions.typed_values")  # else each process does, in its first job's time
    return PreparedApp([asdict(spec) for spec in specs], warnings, unmarked_hooks, bool(hooks.alert))
