"""A job's next state after its run ends."""

import contextlib
import math
from traceback import format_exception

import pytest
from hypothesis import given
from hypothesis import strategies as st

from callboard.core.checks import DELAY_MAX_S
from callboard.core.codec import encode
from callboard.core.definitions.signature_compat import mark
from callboard.core.error_record import (
    MESSAGE_MAX,
    RECORD_MAX_BYTES,
    TRACEBACK_MAX,
    decode_error,
    encode_error,
    error_record,
)
from callboard.core.errors import CodecError
from callboard.core.execution.outcome import QueueDefaults, frees_keys, outcome_of, with_pause
from callboard.core.execution.runs import EndKind, RunEnd
from callboard.core.leader.unroutable import unroutable_list
from callboard.core.records import Backoff, ErrorRecord, Held, Outcome, OutcomeKind, Step, TakenJob, Token

TOKEN = Token(3, 14)
HELD = Held(1, "job-1", TOKEN)
BOOM = ErrorRecord("ValueError", "boom", "Traceback ...")
DEFAULTS = QueueDefaults()


def job(attempt=1, max_attempts=None, backoff=None, step=Step.HANDLE, error=None):
    return TakenJob(
        1,
        "job-1",
        TOKEN,
        "send",
        "emails",
        b"",
        attempt,
        0,
        step,
        max_attempts,
        None,
        backoff,
        error,
        has_failed_hook=step is Step.FAILED_HOOK,
        pushed_ms=0,
    )


def verdict(kind, taken=None, draw=0.0, defaults=DEFAULTS, **fields: object):
    return outcome_of(RunEnd(TOKEN, kind, **fields), HELD, taken or job(), defaults, draw)


def test_the_defaults_are_those_of_the_documentation():
    assert QueueDefaults(3, 300.0, Backoff(60.0)) == DEFAULTS


OWN_DOING = [EndKind.RAISED, EndKind.TIMED_OUT, EndKind.CHILD_DIED]


@pytest.mark.parametrize("kind", OWN_DOING)
def test_job_error_costs_an_attempt_and_retries_until_none_remain(kind):
    for attempt in (1, 2):
        outcome = verdict(kind, job(attempt), error=BOOM)
        assert outcome == Outcome(HELD, OutcomeKind.RETRY, 60.0, encode_error(BOOM))
    assert verdict(kind, job(3), error=BOOM) == Outcome(HELD, OutcomeKind.FAILED, 0.0, encode_error(BOOM))


def test_the_jobs_own_numbers_go_before_the_queues():
    taken = job(4, max_attempts=5, backoff=Backoff(1, 2.0))
    assert verdict(EndKind.RAISED, taken, error=BOOM)[1:3] == (OutcomeKind.RETRY, 8.0)
    assert verdict(EndKind.RAISED, job(1, max_attempts=1), error=BOOM).kind is OutcomeKind.FAILED


def test_a_queue_has_its_own_defaults_and_the_draw_spreads_the_delay():
    defaults = QueueDefaults(max_attempts=9, backoff=Backoff(10, jitter=1.0))
    assert verdict(EndKind.RAISED, job(8), draw=0.5, defaults=defaults, error=BOOM)[1:3] == (OutcomeKind.RETRY, 5.0)


def test_a_permanent_error_fails_at_once():
    assert verdict(EndKind.RAISED, error=BOOM, permanent=True).kind is OutcomeKind.FAILED


def test_requested_delay_overrides_the_backoff():
    assert verdict(EndKind.RAISED, error=BOOM, retry_after_s=7.5)[1:3] == (OutcomeKind.RETRY, 7.5)
    assert verdict(EndKind.TIMED_OUT, error=BOOM, retry_after_s=0.0)[1:3] == (OutcomeKind.RETRY, 0.0)


def test_requested_delay_adds_no_attempts():
    assert verdict(EndKind.RAISED, job(3), error=BOOM, retry_after_s=1.0).kind is OutcomeKind.FAILED


def test_a_snooze_costs_nothing_even_at_the_last_attempt():
    assert verdict(EndKind.RAISED, job(3), snooze_s=30.0) == Outcome(HELD, OutcomeKind.SNOOZED, 30.0, None)


@pytest.mark.parametrize("delay_s", [math.nan, -1.0, math.inf, -math.inf, 1e300])
def test_requested_delay_is_clamped(delay_s):
    assert 0.0 <= verdict(EndKind.RAISED, error=BOOM, retry_after_s=delay_s).delay_s <= DELAY_MAX_S
    assert 0.0 <= verdict(EndKind.RAISED, snooze_s=delay_s).delay_s <= DELAY_MAX_S


@pytest.mark.parametrize(
    ("end", "outcome", "delay_s"),
    [
        (EndKind.COMPLETED, OutcomeKind.COMPLETED, 0.0),
        (EndKind.NOT_STARTED, OutcomeKind.HANDED_BACK, 0.0),
        (EndKind.CANCELLED, OutcomeKind.CANCELLED, 0.0),
    ],
)
@pytest.mark.parametrize("step", list(Step))
def test_blameless_outcomes_cost_no_attempt(end, outcome, delay_s, step):
    assert verdict(end, job(3, step=step)) == Outcome(HELD, outcome, delay_s)


@pytest.mark.parametrize("step", list(Step))
def test_external_kill_is_a_loss(step):
    outcome = verdict(EndKind.NEIGHBOUR_DIED, job(3, step=step))
    assert outcome.kind is OutcomeKind.LOST
    assert decode_error(outcome.error).kind == "ChildDied"


@pytest.mark.parametrize("step", list(Step))
def test_a_stop_of_its_node_costs_nothing_and_stays_in_its_history(step):
    outcome = verdict(EndKind.INTERRUPTED, job(3, step=step))
    assert outcome.kind is OutcomeKind.HANDED_BACK
    assert decode_error(outcome.error).kind == "Interrupted"


def test_the_failed_step_of_an_at_most_once_job_runs_again_after_a_stop():
    assert verdict(EndKind.INTERRUPTED, once()._replace(step=Step.FAILED_HOOK)).kind is OutcomeKind.HANDED_BACK


@pytest.mark.parametrize("kind", list(EndKind))
def test_every_end_has_a_verdict_and_every_charge_a_reason(kind):
    outcome = verdict(kind)
    charged = (OutcomeKind.RETRY, OutcomeKind.FAILED, OutcomeKind.LOST)
    assert (outcome.error is not None) == (outcome.kind in charged or kind is EndKind.INTERRUPTED)


@pytest.mark.parametrize("kind", OWN_DOING)
def test_a_failed_hook_that_fails_keeps_the_jobs_reason_and_is_not_tried_again(kind):
    taken = job(1, step=Step.FAILED_HOOK, error=encode_error(BOOM))
    outcome = verdict(kind, taken, error=ErrorRecord("KeyError", "hook"))
    assert outcome.kind is OutcomeKind.FAILED
    reason = decode_error(outcome.error)
    assert (reason.kind, reason.traceback) == ("ValueError", "Traceback ...")
    assert "boom" in reason.message
    assert "KeyError: hook" in reason.message


@pytest.mark.parametrize("error", [None, b"", b"\xff\xff", b"\x93\x01\x02\x03"])
def test_a_failed_hook_of_a_row_whose_error_is_missing_or_hostile_still_ends(error):
    outcome = verdict(EndKind.RAISED, job(step=Step.FAILED_HOOK, error=error), error=BOOM)
    assert outcome.kind is OutcomeKind.FAILED
    assert "boom" in decode_error(outcome.error).message


# Error records


def test_of_a_long_message_the_beginning_is_kept_of_a_traceback_the_end():
    record = decode_error(encode_error(ErrorRecord("E", "first" + "x" * 9_000, "y" * 90_000 + "last line")))
    assert len(record.message) == MESSAGE_MAX
    assert record.message.startswith("firstx")
    assert len(record.traceback) == TRACEBACK_MAX
    assert record.traceback.endswith("last line")


def test_characters_that_utf8_cannot_carry_are_escaped():
    assert decode_error(encode_error(ErrorRecord("E", "name \udcff"))).message == "name \\udcff"


@pytest.mark.ci
@given(st.text(), st.text(), st.text())
def test_a_record_within_bounds_comes_back_as_it_went(kind, message, traceback):
    record = error_record(kind, message, traceback)
    assert decode_error(encode_error(record)) == record
    assert len(encode_error(ErrorRecord(kind * 99, message * 99, traceback * 999))) <= RECORD_MAX_BYTES


@given(st.binary(max_size=200))
def test_hostile_bytes_raise_codec_error_alone(data):
    with contextlib.suppress(CodecError):
        decode_error(data)


def test_a_field_that_a_newer_version_appended_is_left_out():
    assert decode_error(encode(["E", "m", "t", {"more": 1}])) == ErrorRecord("E", "m", "t")


# At most once


def once(**fields: object):
    return job(**fields)._replace(at_most_once=True)


@pytest.mark.parametrize("kind", OWN_DOING)
@pytest.mark.parametrize("max_attempts", [None, 1, 5])
def test_an_at_most_once_job_fails_permanently_at_its_first_end(kind, max_attempts):
    outcome = verdict(kind, once(max_attempts=max_attempts), error=BOOM)
    assert outcome == Outcome(HELD, OutcomeKind.FAILED, 0.0, encode_error(BOOM))


@pytest.mark.parametrize("delay_s", [{"snooze_s": 30.0}, {"retry_after_s": 30.0}])
def test_an_at_most_once_job_that_asks_to_be_run_again_fails_permanently_and_the_error_says_why(delay_s):
    outcome = verdict(EndKind.RAISED, once(), error=BOOM, **delay_s)
    assert outcome.kind is OutcomeKind.FAILED
    message = decode_error(outcome.error).message
    assert message.startswith("boom; it asked to be ")
    assert "in 30 s, but it is at_most_once" in message


def test_external_kill_of_an_at_most_once_job_is_a_loss_and_a_cancel_is_a_cancel():
    stopped = verdict(EndKind.INTERRUPTED, once())
    assert stopped.kind is OutcomeKind.LOST
    assert decode_error(stopped.error).message == (
        "the node stopped before the job was done, and it is at_most_once: it never starts twice"
    )
    assert verdict(EndKind.NEIGHBOUR_DIED, once()).kind is OutcomeKind.LOST
    assert verdict(EndKind.CANCELLED, once()) == Outcome(HELD, OutcomeKind.CANCELLED)
    assert verdict(EndKind.NOT_STARTED, once()) == Outcome(HELD, OutcomeKind.HANDED_BACK)


@pytest.mark.parametrize("once", [False, True])
def test_arguments_that_do_not_fit_wait_for_a_node_that_takes_them(once):
    unfit, needs = job(3)._replace(at_most_once=once), mark("work", "language")
    assert verdict(EndKind.RAISED, unfit, error=BOOM, permanent=True, result=needs.encode()) == Outcome(
        HELD, OutcomeKind.NOT_KNOWN, shelf=unroutable_list(unfit.queue, unfit.name, needs)
    )


@pytest.mark.parametrize("step", list(Step))
@pytest.mark.parametrize("once", [False, True])
def test_undefined_job_becomes_unroutable_uncharged(step, once):
    unknown = job(3, step=step)._replace(at_most_once=once, losses=1)
    assert verdict(EndKind.UNKNOWN_JOB, unknown) == Outcome(
        HELD, OutcomeKind.NOT_KNOWN, shelf=unroutable_list(unknown.queue, unknown.name)
    )


def test_undefined_isolated_job_returns_after_a_delay():
    assert verdict(EndKind.UNKNOWN_JOB, job(1)._replace(losses=2)) == Outcome(HELD, OutcomeKind.PUT_OFF, 5.0)


def test_a_result_goes_with_a_completion_alone():
    assert verdict(EndKind.COMPLETED, result=b"r") == Outcome(HELD, OutcomeKind.COMPLETED, result=b"r")


@pytest.mark.parametrize(("limited", "asked_s", "pause_s"), [(True, 0.0, 0.05), (True, 3.0, 3.0), (False, 0.0, 0.0)])
def test_a_job_with_keys_that_snoozes_pauses_so_that_others_can_have_them(limited, asked_s, pause_s):
    end, taken = RunEnd(TOKEN, EndKind.RAISED, snooze_s=asked_s), job()._replace(limited=limited)
    assert with_pause(outcome_of(end, HELD, taken, DEFAULTS, 0.0), end, taken).delay_s == pause_s


@pytest.mark.parametrize("text", ["<td>" * 9_000, "a row\n" * 9_000], ids=["line", "lines"])
@pytest.mark.parametrize("grouped", [False, True])
def test_long_messages_leave_a_traceback_its_frames_and_causes(text, grouped):
    def parse():
        raise KeyError(text)

    def fetch():
        try:
            parse()
        except KeyError as error:
            raise ValueError(f"unexpected {text}") from error

    with pytest.raises(ValueError, match="unexpected") as caught:
        fetch()
    error = ExceptionGroup("both", [caught.value, OSError(text)]) if grouped else caught.value
    kept = error_record("E", "", "".join(format_exception(error))).traceback
    assert len(kept) <= TRACEBACK_MAX
    for part in ("in parse", "KeyError: ", "direct cause", "in fetch", "ValueError: unexpected"):
        assert part in kept


def test_a_traceback_of_very_many_frames_keeps_both_ends():
    kept = error_record("E", "", "".join(f'  File "a.py", line {n}, in f\n' for n in range(5_000))).traceback
    assert (len(kept), "line 0," in kept, "line 4999," in kept) == (TRACEBACK_MAX, True, True)


@pytest.mark.parametrize(
    ("end", "has_failed_hook", "frees"),
    [
        (RunEnd(TOKEN, EndKind.COMPLETED), True, True),
        (RunEnd(TOKEN, EndKind.RAISED, BOOM), True, True),
        (RunEnd(TOKEN, EndKind.RAISED, BOOM, retry_after_s=0.0), False, False),
        (RunEnd(TOKEN, EndKind.RAISED, BOOM, permanent=True), False, True),
        (RunEnd(TOKEN, EndKind.RAISED, BOOM, permanent=True), True, False),
        (RunEnd(TOKEN, EndKind.RAISED, ErrorRecord("Snooze", ""), snooze_s=5.0), False, True),
        (RunEnd(TOKEN, EndKind.RAISED, ErrorRecord("Throttled", ""), snooze_s=5.0), False, False),
        (RunEnd(TOKEN, EndKind.ASLEEP, snooze_s=5.0), False, True),
        (RunEnd(TOKEN, EndKind.NEIGHBOUR_DIED), False, False),
        (RunEnd(TOKEN, EndKind.NOT_STARTED), False, False),
    ],
)
def test_a_run_frees_its_keys_unless_it_needs_them_at_once_or_was_throttled(end, has_failed_hook, frees):
    taken = job()._replace(has_failed_hook=has_failed_hook)
    assert frees_keys(outcome_of(end, HELD, taken, DEFAULTS, 0.5), end, taken) == frees
