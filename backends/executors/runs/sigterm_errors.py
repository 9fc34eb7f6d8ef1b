"""Whether a run's error is only the effect of SIGTERM to all of a node's processes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.backends.executors.runs.interruption import SeenPrograms, may_be_of_sigterm
from callboard.backends.executors.stop_signal import node_signal
from callboard.backends.system import NS, boot_ns
from callboard.core.errors import RetryLater, Snooze
from callboard.core.execution.error_groups import decisive, only_sleeps
from callboard.core.execution.runs import Discard
from callboard.core.execution.stopping import stop_in, unwrapped
from callboard.core.records import Step

if TYPE_CHECKING:
    from callboard.backends.executors.runs.run import Run

_HANDLE: Final = Step.HANDLE


def is_interruption(run: Run, error: BaseException, permanent: tuple[type[BaseException], ...]) -> bool:
    """See `Execution.interrupts`."""
    stop_signal = node_signal()
    if stop_signal is None or not stop_signal.has_sigterm or not _may_interrupt(run, error):
        return False
    is_verdict = run.is_permanent(error) or isinstance(decisive(error, permanent), (RetryLater, *permanent))
    return may_be_of_sigterm(error, _seen_programs(run), is_verdict=is_verdict) and stop_signal.is_sigterm_to_all()


def _seen_programs(run: Run) -> SeenPrograms:
    leftovers = run.leftovers
    own = leftovers.programs
    return SeenPrograms(run.usage_before, leftovers.shares_process, own.statuses_before_sigterm, own.exit_statuses)


def _may_interrupt(run: Run, error: BaseException) -> bool:
    """Return False for a snooze or a sleep, and if the job can't run again, so that its own error says more."""
    if run.is_failure_recorded or run.is_cancelled or (run.job.at_most_once and run.job.step == _HANDLE):
        return False
    return not (isinstance(error, Discard) or isinstance(stop_in(unwrapped(error)), Snooze) or only_sleeps(error))


def sigterm_wait_s(run: Run, error: BaseException) -> float:
    """Return how long to wait for a SIGTERM that may have reached the job's program first."""
    if node_signal() is None or run.stopped is not None:
        return 0.0
    wait_s = _seen_programs(run).wait_s(error)
    if not (wait_s and _may_interrupt(run, error)):
        return 0.0
    left_s = run.batch.timeout_s + run.extra_s - (boot_ns() - run.started_ns) / NS
    return min(wait_s, left_s / 2)  # the error must not turn into a timeout
