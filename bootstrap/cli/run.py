"""`callboard run`: one job in the foreground."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from callboard import testing
from callboard.backends.durable.step_history import jobs_come_from
from callboard.cli.foreground import as_on_a_node, check_app, debug_options, echo_raised, load
from callboard.cli.masking import masks, reveal_option
from callboard.cli.options import EXIT_CODES, common_options, setting_options
from callboard.cli.output import echo_json, hint
from callboard.cli.push import json_arguments, pairs
from callboard.config.sources import Config
from callboard.core.registry import registry
from callboard.fakes.current_queue import real_pushes
from callboard.pushes.job_template import job_of_spec
from callboard.reads.jobs import shown_result

if TYPE_CHECKING:
    from callboard.reads.jobs import JobView
    from callboard.testing.report import Run


@click.command("run", epilog=EXIT_CODES)
@click.argument("name")
@click.option(
    "--arg",
    "texts",
    multiple=True,
    metavar="NAME=TEXT",
    help="An argument, read as the job's annotation says. May be repeated.",
)
@click.option("--arg-json", "jsons", multiple=True, metavar="NAME=JSON", help="An argument, as JSON. May be repeated.")
@click.option("--queue", "queue_name", metavar="NAME", help="The queue whose hooks run. Default: the job's own.")
@debug_options
@setting_options("app")
@reveal_option
@common_options
def run(
    name: str,
    *,
    texts: tuple[str, ...],
    jsons: tuple[str, ...],
    queue_name: str | None,
    debug: bool,
    trace: bool,
    as_json: bool,
    **flags: Any,
) -> int:
    """Run a job once in this process and print its result.

    \b
      callboard run send_email --arg to=a@b --app myapp.jobs
      callboard run resize --arg path=cat.png --app myapp.jobs --pdb

    No node is needed, and nothing of it is stored. The job runs within the app's hooks, without a time limit, so that
    breakpoint() works. What it pushes goes to the store.
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is
    config = Config(flags)
    check_app(config, f"callboard run {name}")
    load(config)
    definition, given = registry.get(name), pairs(texts, "--arg")
    options: dict[str, Any] = {"max_attempts": 1}
    if queue_name is not None:
        options["queue"] = queue_name
    job = job_of_spec(definition.spec(), json_arguments(jsons, given), options, given, definition)
    queue = testing.memory_queue()
    with as_on_a_node(definition, job.queue, trace=trace, as_json=as_json), real_pushes(), jobs_come_from(queue.store):
        queue.store.push((job,))
        (ran,) = testing.drain(queue, max_jobs=1).runs
    return _report(ran, queue.job(job.id), debug=debug, as_json=as_json)


def _report(ran: Run, job: JobView, *, debug: bool, as_json: bool) -> int:
    """Print the run's outcome and return the exit code."""
    result = masks().value(shown_result(job))
    if as_json:
        echo_json(
            {"state": job.state, "result": result, "error_kind": job.error_kind, "error": masks().text(job.error)}
        )
    elif result is not None:
        click.echo(repr(result))
    if ran.outcome == "asleep":
        hint(masks().text(f"{job.name} ends here: {ran.exception}. Push it to see the rest"))
        return 1
    if ran.exception is None:
        hint(f"{job.name}: {ran.outcome}" + (f": {masks().text(job.error)}" if job.error else ""))
        return int(ran.outcome != "completed")
    return echo_raised(ran.exception, debug=debug)
