"""`callboard replay`: running a stored job in the foreground, with nothing written back."""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING, Any

import click

from callboard.backends.clock import SystemClock
from callboard.backends.durable.step_history import store_of_jobs
from callboard.backends.executors.runs.error_records import describe
from callboard.backends.executors.runs.run import Runs
from callboard.cli import replay_check
from callboard.cli.foreground import as_on_a_node, check_app, debug_options, echo_raised, load
from callboard.cli.masking import masked_hints, masks, reveal_option
from callboard.cli.options import EXIT_CODES, client_of, common_options, setting_options
from callboard.cli.output import echo_json, hint
from callboard.cli.selection import check_selection, filter_options, pop_conditions
from callboard.config.sources import Config
from callboard.connections.state import process
from callboard.core.body import decode_body
from callboard.core.errors import CodecError, NotFound, ResultLost, Unsealed, UsageError
from callboard.core.execution.error_groups import parts_of
from callboard.core.execution.outcome import QueueDefaults
from callboard.core.execution.result import decode_result
from callboard.core.execution.runs import EndKind
from callboard.core.lifecycle import LIVE
from callboard.core.records import JobState
from callboard.core.registry import registry
from callboard.core.results.large_results import whole
from callboard.core.scheduling import debounce
from callboard.core.storage.ids import FLOW_NAME
from callboard.core.text.printable import printable
from callboard.fakes.read_only_store import Left, unwritten
from callboard.reads.results import unknown
from callboard.testing.deploy_check import as_taken, with_open_body
from callboard.testing.engine import discard_event, execute

if TYPE_CHECKING:
    from callboard.core.definitions.definition import JobDefinition
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord, NewJob


@click.command("replay", epilog=EXIT_CODES)
@click.argument("job_id", metavar="[ID]", required=False)
@debug_options
@click.option("--check", is_flag=True, help="Run no step, and report whether the job could go on with this code.")
@click.option("--all", "every", is_flag=True, help="With --check: all unfinished jobs that meet the conditions below.")
@click.option(
    "--strict",
    "is_strict",
    is_flag=True,
    help="With --check: also exit with 1 if this code does not reach a name that a job has stored.",
)
@click.option(
    "--accept",
    "accepted",
    metavar="NAME",
    multiple=True,
    help="With --check: a stored name that need not be reached, a cron entry to leave out, or a pattern "
    "such as 'pay *'. Repeatable.",
)
@filter_options
@setting_options("app")
@reveal_option
@common_options
def replay(
    job_id: str | None,
    *,
    check: bool,
    every: bool,
    is_strict: bool,
    accepted: tuple[str, ...],
    debug: bool,
    trace: bool,
    as_json: bool,
    **flags: Any,
) -> int:
    """Run a stored job here, or check new code against all. Writes nothing.

    \b
      callboard replay 01893... --app myapp.jobs
      callboard replay 01893... --app myapp.jobs --pdb
      callboard replay --all --check --strict --app myapp.jobs

    The job has its id, arguments, headers and tags, and runs within the app's hooks, without a time limit. In the store
    it stays as it is. Jobs that it pushes and events that it sends are listed, not stored. Steps that an earlier
    attempt did are not repeated. Where it would sleep or wait, the replay ends, and says so. All else that the job does
    is real: it sends its mails and writes its rows.

    --check is for before a deploy. It replays each job as far as it has got, and runs no step. The code between steps
    does run, as do the app's hooks. A job without steps is not run: only its name and arguments are checked. It groups
    the jobs by cause, and exits with 1 if any would fail, hang, or could not be undone. With --all, it also checks the
    jobs that stored cron entries would push.
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is
    conditions = pop_conditions(flags)
    check_selection(conditions, every=every, has_id=job_id is not None)
    if every and not check:
        raise click.UsageError("--all needs --check: without it, a replay runs new steps for real")
    if (is_strict or accepted) and not check:
        raise click.UsageError("--strict and --accept go with --check")
    if check and (debug or trace):
        raise click.UsageError("--check opens no debugger: leave out --pdb and --trace")
    config = Config(flags)
    check_app(config, f"callboard replay {job_id or '--all'}")
    log = logging.getLogger("callboard.scheduler")  # it would log entries that are not really written
    click.get_current_context().call_on_close(partial(log.setLevel, log.level))
    log.setLevel(logging.ERROR)
    if job_id is not None and not check:
        return _replay_one(config, job_id, debug=debug, trace=trace, as_json=as_json)
    return replay_check.check(
        config, conditions if every else {"ids": [job_id]}, is_strict=is_strict, accepted=accepted, as_json=as_json
    )


def _replay_one(config: Config, job_id: str, *, debug: bool, trace: bool, as_json: bool) -> int:
    left = Left(masked_hints())
    with process.stores.wrapped_by(lambda store: unwritten(store, left)):
        store = client_of(load(config)).store
        row = _row(store, job_id)
        definition = registry.get(row.name)
        _warn_if_active(row)
        with as_on_a_node(definition, row.queue, trace=trace, as_json=as_json):
            result, error, waits = _run(row, definition)
    result = masks().value(result)
    if as_json:
        described = None if error is None else describe(error)
        echo_json(
            {
                "id": row.id,
                "name": row.name,
                "completed": error is None and not waits,
                "result": result,
                "error_kind": described and described.kind,
                "error": described and masks().text(described.message),
                "pushed": [_pushed(job) for job in left.pushed],
                "steps": [masks().text(name) for name in left.steps],
                "waits": masks().text(waits) or None,
                "sent": [{"id": mailbox_id, "name": name} for mailbox_id, name in left.sent],
            }
        )
    elif result is not None:
        click.echo(repr(result))
    if error is not None:
        return echo_raised(error, debug=debug)
    left.report(f"{row.name}: {f'the replay ends here, where {waits}' if waits else 'completed'}")
    return 0


def _row(store: JobStore, job_id: str) -> JobRecord:
    """Read a job and verify its arguments. Raises NotFound, or CodecError if they can't be read."""
    row = debounce.find_job(store, job_id)
    if row is None:
        raise unknown(job_id)
    if row.list_name == debounce.WAIT_LIST:
        raise NotFound(
            f"job {job_id} is still being debounced, so its arguments may change: replay it once it is due, "
            f"which `callboard why {job_id}` shows",
            job_id,
        )
    if row.name == FLOW_NAME:
        raise UsageError(
            f"job {job_id} is a workflow, which runs nothing itself: replay one of its steps, which "
            f"`callboard job {job_id}` names"
        )
    if not row.body:
        raise NotFound(
            f"the arguments of job {job_id} are not kept any more: it has ended, and the store needed the memory",
            job_id,
        )
    try:
        return with_open_body(store, row)
    except Unsealed as error:
        raise Unsealed(f"the arguments of job {job_id} are {error.message}", job_id) from error
    except CodecError as error:
        raise CodecError(f"the arguments of job {job_id} can't be read: {error.message}", job_id) from error


def _warn_if_active(row: JobRecord) -> None:
    """Warn if the job is still running or waiting in the store: its work may be done twice."""
    if row.state is JobState.RUNNING:
        hint(f"note: node {printable(row.node or '?')} runs this job too, right now")
    elif row.state in LIVE:
        hint("note: this job still waits for a node, and will run there too")


def _run(row: JobRecord, definition: JobDefinition) -> tuple[Any, BaseException | None, str]:
    """Run the job. Return its result, its exception, and a description of what it would wait for."""
    report = masked_hints()

    def progress(_token: object, fields: dict[str, Any]) -> None:
        share = "" if fields["fraction"] is None else f"{fields['fraction']:.0%} "
        report(f"progress: {share}{fields['message']}")

    limit_s = definition.options.timeout_s or QueueDefaults().timeout_s  # visible to the job, but not enforced
    attempt = row.attempts + 1 if row.state is JobState.RUNNING else max(1, row.attempts)
    ending, error = execute(Runs(discard_event, progress), as_taken(row, attempt), SystemClock().boot_s(), limit_s)
    if ending.kind is EndKind.ASLEEP and error is not None:
        return None, None, str(parts_of(error)[0])
    try:
        return None if ending.result is None else decode_result(whole(store_of_jobs(), ending.result)), error, ""
    except ResultLost as lost:  # not plain data: the job completes without a result
        hint(f"note: {lost.message}")
        return None, error, ""


def _pushed(job: NewJob) -> dict[str, Any]:
    arguments = decode_body(job.body)[0]
    masks().mask_arguments(job, arguments)
    return {"id": job.id, "name": job.name, "queue": job.queue, "arguments": arguments}
