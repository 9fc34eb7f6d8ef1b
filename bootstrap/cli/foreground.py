"""Shared parts of `callboard run` and `callboard replay`: running a job locally, with hooks and a debugger."""

from __future__ import annotations

import inspect
import os
import sys
from contextlib import ExitStack, contextmanager, redirect_stdout
from typing import TYPE_CHECKING, Any

import click

from callboard.backends.executors.hosts.lifecycle_hooks import SLOT_VARIABLE, start_child, start_node, stop_child
from callboard.backends.executors.runs.error_records import describe, is_debugger_exit
from callboard.backends.executors.stop_signal import NodeStopSignal
from callboard.backends.job_secrets import hide, keep
from callboard.cli.app_import import import_jobs
from callboard.cli.masking import masks
from callboard.cli.output import hint
from callboard.config.addresses import NODE_STORE, Unnamed, canonical_url
from callboard.config.environment_keys import job_secrets
from callboard.connections.state import process
from callboard.core.errors import UsageError
from callboard.core.execution.stop_signal import put_up
from callboard.core.text.printable import printable_lines
from callboard.queue.unnamed_store import expect_node
from callboard.testing.event_loops import wait_for

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    from callboard.config.sources import Config
    from callboard.core.definitions.definition import JobDefinition


def debug_options[F: Callable[..., Any]](function: F) -> F:
    """Add the options --pdb and --trace."""
    function = click.option("--trace", is_flag=True, help="Open the debugger at the job's first line.")(function)
    return click.option("--pdb", "debug", is_flag=True, help="Open the debugger where the job raised.")(function)


def check_app(config: Config, command: str) -> None:
    """Raise UsageError unless the settings name the modules that define the jobs."""
    if not config.get("app"):
        raise UsageError(f"{command} needs the module that defines the job: --app MODULE")


def load(config: Config) -> Config:
    """Import the app as a node does: its jobs find the node's store, and no secrets. Returns as `import_jobs`."""
    if config.get("store") is not None:  # else the import may name one
        os.environ[NODE_STORE] = canonical_url(config.store)
    secrets = job_secrets(os.environ, config.get("job_secrets") or ())
    hide(os.environ, secrets)
    keep(secrets)
    config = import_jobs(config)
    if config.get("store") is None:
        os.environ[NODE_STORE] = url = canonical_url(config.store)
        expect_node(process.default_queue_at(Unnamed(url)))  # for the queues that the import has opened
    return config


@contextmanager
def as_on_a_node(definition: JobDefinition | None, queue: str | None, *, trace: bool, as_json: bool) -> Generator[None]:
    """Run the start and stop hooks of a node and a worker process that serves the queue, or else all queues.

    `as_json` reserves standard output for JSON.
    """
    queues = [queue] if queue else None
    with ExitStack() as stack:
        if as_json:
            stack.enter_context(redirect_stdout(sys.stderr))
        put_up(NodeStopSignal())  # never signals a shutdown: a job that waits for one keeps waiting
        start_node(wait_for)
        os.environ.setdefault(SLOT_VARIABLE, "0")
        start_child(wait_for, queues, limit_s=None)
        stack.callback(stop_child, wait_for, queues, lambda error: hint(masks().text(str(error))))
        if trace and definition is not None:
            stack.enter_context(_stopping_in(definition))
        yield


@contextmanager
def _stopping_in(definition: JobDefinition) -> Generator[None]:
    """Set a breakpoint at the first line of the job's code. Raises UsageError if its source is unavailable."""
    import pdb  # noqa: PLC0415, T100 - that is what was asked for

    target = definition.target.handle if definition.is_class else definition.target
    code = getattr(inspect.unwrap(target), "__code__", None)
    if code is None:
        raise UsageError(f"--trace finds no code of {definition.name}; write breakpoint() where it should stop")
    debugger = pdb.Pdb()
    debugger.reset()
    debugger.botframe = inspect.currentframe()  # so nothing but the breakpoint stops it
    if problem := debugger.set_break(code.co_filename, code.co_firstlineno, temporary=True, funcname=code.co_name):
        raise UsageError(f"--trace can't stop in {definition.name}: {problem}")
    debugger.set_continue()
    sys.settrace(debugger.trace_dispatch)
    try:
        yield
    finally:
        sys.settrace(None)


def echo_raised(error: BaseException, *, debug: bool) -> int:
    """Print the job's traceback, open the debugger if asked, and return the exit code."""
    if is_debugger_exit(error):
        hint("the debugger was quit, which ended the job")
        return 1
    click.echo(printable_lines(masks().text(describe(error).traceback)), err=True, nl=False)
    if debug:
        import pdb  # noqa: PLC0415, T100 - that is what was asked for

        pdb.post_mortem(error.__traceback__)
    return 1
