"""Apps as their nodes see them at the start."""

from __future__ import annotations

from callboard.core.definitions.job_spec import JobSpec
from callboard.core.definitions.options import JobOptions
from callboard.core.definitions.ownership import App, without_version
from callboard.core.scheduling.job_cron import entries_of, program_of
from callboard.runtime.declarations import store_declarations


def spec(path, *, queue="default", cron=None, limits=None, keys=()):
    """The job `module:name`."""
    module, name = path.split(":")
    limits = limits or {}
    options = JobOptions(queue=queue, limit=(*keys, *(key.replace("*", "{id}") for key in limits)) or None)
    entries = entries_of(without_version(name), cron) if cron else ()
    return JobSpec(name, options=options, cron=entries, module=module, limits=limits)


def start(store, modules, *specs):
    """Store what a node with these `--app` modules and jobs would, and return its events by name."""
    events = {}
    app = App(program_of(modules.split()), specs)
    store_declarations(store, app, lambda _actor, event, **fields: events.update({event: fields}))
    return events
