"""The one view of a step, which `queue.steps`, `callboard job` and the dashboard show."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.durable import history_format as keys
from callboard.core.durable.agent_steps import readable_result
from callboard.core.durable.attempt_records import attempt_in
from callboard.core.durable.history_format import Begun, StepRecord, begun_of, error_in, numbers_of, tries_of
from callboard.core.durable.primitives import PRIMITIVES, WAITS
from callboard.core.durable.steps import OURS
from callboard.core.errors import CodecError, ResultLost
from callboard.core.execution.result import decode_result, reference_in
from callboard.core.lifecycle import LIVE
from callboard.core.monitoring.previews import MASKED, preview
from callboard.core.records import JobState

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from callboard.core.durable.attempt_records import AttemptRecord
    from callboard.core.monitoring.history import Entry
    from callboard.core.records import JobRecord

AGENT_KINDS: Final = frozenset({"model", "tool", "agent"})
PREVIEW_MAX: Final = 100_000


class StepError(NamedTuple):
    """A failed attempt of a step.

    Attributes:
        attempt: Its number, from 1, counted over all runs of the job.
        kind: The name of the error's class, or "Timeout" or "Cancelled".
        message: The error's text, up to 500 characters.
        traceback: Up to 4,000 characters. Empty beyond a step's first 10 errors, and a job's first 50 tracebacks.
        started_ms: Its start in Unix milliseconds; None if that is unknown.
        finished_ms: Its end, likewise.
    """

    attempt: int
    kind: str
    message: str
    traceback: str = ""
    started_ms: int | None = None
    finished_ms: int | None = None


@dataclass(frozen=True, slots=True)
class StepView:
    """A snapshot of a step, as returned by `Queue.steps`.

    A durable function's step is "open", "done" or "failed". It counts as one job, and depends on no other step. Only
    such a step has the attributes after `kind`.

    Attributes:
        name: The step's name.
        state: "waits" (for earlier steps), "begins", "open", "done", "failed", or "blocked" (an earlier step failed).
        after: The steps that it depends on.
        always: True if it starts however those ended.
        jobs: The number of its jobs.
        done: The number that completed.
        failed: The number that failed for good. `failures()` has their errors.
        cancelled: The number that were cancelled, have expired unstarted, or are gone.
        kind: "step", "sleep", "event", "take", "first" (`wait_first`), "child" or "compensation". For an agent:
            "model", "tool", or "agent" for its other steps. For a workflow: "jobs".
        label: A name for people, such as that of an agent's tool.
        started_ms: The start of its last attempt or of the wait, in Unix milliseconds; None if that is unknown.
        finished_ms: Its end, likewise; None while it is open.
        errors: Its failed attempts, oldest first.
        arguments: Their short form, with secrets masked, for a tool or a job with `record_arguments`; else None.
        child: The id of a child's workflow, or of a compensation's job.
        model: The name of the model that it called.
        input_tokens: The tokens that the model read.
        output_tokens: The tokens that the model wrote.
        large_result_bytes: The size of a result of over 64 KiB, else None.
        question: That of an approval, whose details are the `arguments`; else None.
        answered_by: The sender of an event, if known.
        reason: The sender's reason, if any.
    """

    name: str
    state: str
    after: tuple[str, ...]
    always: bool
    jobs: int
    done: int
    failed: int
    _read: Callable[[], Any] = field(repr=False, compare=False)
    cancelled: int = 0
    _read_failures: Callable[[], dict[int, StepError]] | None = field(default=None, repr=False, compare=False)
    kind: str = "jobs"
    label: str = ""
    started_ms: int | None = None
    finished_ms: int | None = None
    errors: tuple[StepError, ...] = field(default=(), repr=False)
    arguments: dict[str, Any] | None = field(default=None, repr=False, hash=False)
    child: str | None = None
    model: str | None = None
    input_tokens: int = 0
    output_tokens: int = 0
    large_result_bytes: int | None = None
    question: str | None = field(default=None, repr=False)
    answered_by: str = ""
    reason: str = field(default="", repr=False)

    @property
    def started_at(self) -> datetime | None:
        """`started_ms` as a time in UTC."""
        return None if self.started_ms is None else datetime.fromtimestamp(self.started_ms / 1000, UTC)

    @property
    def duration_s(self) -> float | None:
        """The seconds that its last attempt or the wait took; None if it is open, or that is unknown."""
        if self.started_ms is None or self.finished_ms is None:
            return None
        return max(0, self.finished_ms - self.started_ms) / 1000

    def result(self) -> Any:
        """Read the step's result, or a list of results for a list of jobs. A job that did not complete gives None.

        Raises:
            ResultLost: A result could not be stored.
        """
        return self._read()

    def failures(self) -> dict[int, StepError]:
        """Read the last error of each job that failed for good, by its index in the step's list, or 0."""
        if self._read_failures is not None:
            return self._read_failures()
        return {0: self.errors[-1]} if self.failed and self.errors else {}

    def preview(self, limit: int = PREVIEW_MAX, masks: Sequence[str] = MASKED) -> Any:
        """Return the result for people: plain data with secrets masked, or a remark if it is large or unreadable.

        Of an agent's step it is the tool's output, or the model's text and tool calls.

        Args:
            limit: About the characters to keep.
            masks: Patterns of the names whose values are masked. Default: passwords, secrets, keys and tokens.
        """
        if self.large_result_bytes is not None:
            return f"(a large result of {self.large_result_bytes:,} bytes: not shown)"
        try:
            value = self.result()
        except (CodecError, ResultLost) as error:
            return f"(it can't be read: {error.message})"
        return preview(readable_result(self.kind, value) if self.kind in AGENT_KINDS else value, limit, tuple(masks))


class HistoryStep(NamedTuple):
    """A step, and the entry of the job's history that says how far it has come.

    Its state is "waits" if it is no part of the run so far: a registered compensation, or an event that nothing awaits.
    """

    view: StepView
    entry: Entry


def describe_tokens(input_tokens: int, output_tokens: int) -> str:
    """Describe a model's usage, if there is any."""
    return f"{input_tokens:,} tokens in, {output_tokens:,} out" if input_tokens or output_tokens else ""


def with_state(view: StepView, state: str) -> StepView:
    """Return a durable function's step in another state."""
    return replace(view, state=state, done=int(state == "done"), failed=int(state == "failed"))


def history_steps(
    job: JobRecord, stored: Mapping[str, bytes], entries: Sequence[Entry], now_ms: int, result: Callable[[Entry], Any]
) -> list[HistoryStep]:
    """Merge a job's history into one step for each name, in the order of its stored entries. Raises CodecError."""
    groups: dict[tuple[str, bool], list[Entry]] = {(one.name, False): [] for one in steps_and_waits(stored)}
    for entry in entries:
        groups.setdefault((entry.name, entry.state in {"unawaited", "shared"}), []).append(entry)
    failures, steps = failed_attempts(stored), list[HistoryStep]()
    for group in groups.values():
        state, entry = max(
            ((_state(one, job, now_ms), one) for one in reversed(group)),
            key=lambda pair: (pair[0] == "done", pair[1].error is not None),
        )
        view = StepView(
            entry.name,
            state,
            (),
            always=False,
            jobs=1,
            done=int(state == "done"),
            failed=int(state == "failed"),
            _read=partial(result, entry),
            kind=PRIMITIVES[entry.what].view_kind,
            label=entry.name,
            errors=(StepError(entry.attempts or 1, *entry.error),) if entry.error else (),
        )
        data = stored.get(keys.DONE_AT + entry.name)
        done = [attempt_in(data)] if data and entry.state != "unawaited" else []
        if done and (large := reference_in(stored.get(entry.name, b""))):
            view = replace(view, large_result_bytes=large.size_bytes)
        steps.append(
            HistoryStep(
                _with_attempts(view, [*failures.get(entry.name, ()), *done])
                if entry.what == "step"
                else _with_wait(view, group, entry, done),
                entry,
            )
        )
    return steps


def _state(entry: Entry, job: JobRecord, now_ms: int) -> str:
    if entry.state in {"registered", "unawaited", "shared"}:
        return "waits"
    slept = entry.what == "sleep" and (
        job.state is JobState.COMPLETED or (entry.until_ms or 0) <= (job.finished_ms or now_ms)
    )
    if slept or entry.state in {"done", "came", "missed"}:
        return "done"
    return "open" if entry.error is None and job.state in LIVE else "failed"


def _with_attempts(view: StepView, attempts: Sequence[AttemptRecord]) -> StepView:
    if not attempts:
        return view
    last, details = attempts[-1], attempts[-1].details
    errors = tuple(StepError(one.number, *one.error, one.started_ms, one.ended_ms) for one in attempts if one.error)
    return replace(
        view,
        kind=details.kind or view.kind,
        label=details.label or view.name,
        errors=errors or view.errors,
        started_ms=None if last.duration_ms is None else last.started_ms,
        finished_ms=last.ended_ms,
        arguments=details.arguments,
        model=details.model or None,
        input_tokens=sum(one.details.input_tokens for one in attempts),
        output_tokens=sum(one.details.output_tokens for one in attempts),
    )


def _with_wait(view: StepView, group: Sequence[Entry], last: Entry, done: Sequence[AttemptRecord]) -> StepView:
    first = next((one for one in group if one.state == "awaited"), group[0])  # an event may come before its wait
    ended_ms = done[0].ended_ms if done else last.until_ms if last.what == "sleep" else last.at_ms
    if last.prompt is not None:
        view = replace(view, question=last.prompt.question, arguments=preview(last.prompt.details, PREVIEW_MAX))
    return replace(
        view,
        started_ms=first.at_ms,
        child=first.child or None,
        answered_by=last.reply.by,
        reason=last.reply.reason,
        finished_ms=max(ended_ms, first.at_ms or 0) if view.done and ended_ms else None,
    )


def failed_attempts(history: Mapping[str, bytes]) -> dict[str, list[AttemptRecord]]:
    """Return the failed attempts of each step, oldest first. Raises CodecError."""
    found: dict[str, list[AttemptRecord]] = {}
    for entry, data in history.items():
        if data and entry.startswith(keys.ATTEMPT):
            found.setdefault(_name_in(entry, keys.ATTEMPT), []).append(attempt_in(data))
    return found


def steps_and_waits(history: Mapping[str, bytes]) -> list[StepRecord]:
    """Return a job's steps and waits in the order in which it reached them. Raises CodecError."""
    found: list[StepRecord] = []
    failures = failed_attempts(history)
    attempts = {
        _name_in(name, keys.TRIES): numbers_of(data)[0]
        for name, data in history.items()
        if data and name.startswith(keys.TRIES)
    }
    attempts |= {name: max(records[-1].number, attempts.get(name, 0)) for name, records in failures.items()}
    for name, data in history.items():
        if name.startswith(keys.ATTEMPT):
            for last in failures.pop(step := _name_in(name, keys.ATTEMPT), [])[-1:]:
                found.append(
                    StepRecord(
                        "step",
                        step,
                        Begun(last.ended_ms),
                        done=False,
                        attempts=last.number,
                        error=last.error[:2] if last.error else None,
                        is_unfinished=True,
                    )
                )
        elif name.startswith(OURS):
            found += _own_entry(history, name, data) if data else []  # an empty entry was dropped
        elif _kind_of(history, name) == "step":
            at = history.get(keys.DONE_AT + name)
            found.append(
                StepRecord(
                    "step", name, Begun(attempt_in(at).ended_ms if at else 0), done=True, attempts=attempts.get(name, 0)
                )
            )
    settled = {step.name for step in found if not step.is_unfinished}
    return [step for step in found if not step.is_unfinished or step.name not in settled]


def _own_entry(history: Mapping[str, bytes], entry: str, data: bytes) -> list[StepRecord]:
    prefix, _, name = entry.partition(" ")
    if wait := WAITS.get(f"{prefix} "):
        done = wait.has_result and bool(history.get(name))
        winner = None if history.get(keys.MISSED + name) else ""
        return [
            StepRecord(
                wait.name,
                name,
                begun_of(data),
                done=done,
                winner=_winner_in(history[name]) if done and wait.name == "first" else winner,
            )
        ]
    if entry.startswith(keys.FAILED):
        name = _name_in(entry, keys.FAILED)
        return [StepRecord(_kind_of(history, name), name, Begun(0), done=False, error=error_in(data))]
    if entry.startswith(keys.TRIES):
        name, (attempts, due_ms, error, _) = _name_in(entry, keys.TRIES), tries_of(data)
        if name not in history and not history.get(keys.FAILED + entry.removeprefix(keys.TRIES)):
            return [StepRecord("step", name, Begun(0, due_ms), done=False, attempts=attempts, error=error)]
    return []


def _name_in(entry: str, prefix: str) -> str:
    """Return the name in a call's key, which begins with a number."""
    return entry.removeprefix(prefix).partition(" ")[2]


def _kind_of(history: Mapping[str, bytes], name: str) -> str:
    return next((wait.name for prefix, wait in WAITS.items() if wait.has_result and prefix + name in history), "step")


def _winner_in(data: bytes) -> str | None:
    with suppress(CodecError, ResultLost):  # a large result is not read for a list
        match decode_result(data):
            case [str() | None as key, *_]:
                return key
            case _:
                pass
    return ""
