"""A workflow's transitions, decided from its plan and its change feed."""

from __future__ import annotations

import pytest

from callboard.core.errors import CodecError
from callboard.core.records import FlowEnd, FlowRow, JobChange, JobState
from callboard.core.workflows.plan import At, FlowPlan, Root, StepPlan, decode_plan, encode_plan
from callboard.core.workflows.progress import (
    AGAIN_S,
    CHECK_ENDED_S,
    CHECK_S,
    first_plan,
    move_of,
    pack_addition,
    pack_body,
    plan_of,
    to_check,
)

S = JobState


def step(name, *after, jobs=1, always=False, many=False, at=None, delay_s=0.0):
    first = At.WAITS if after or always else At.OPEN
    return StepPlan(name, after, always, many or jobs != 1, delay_s, bytearray([first if at is None else at]) * jobs)


class Flow:
    """A workflow whose changes are applied at once, as by a store."""

    def __init__(self, *steps, limit=500):
        self.row = FlowRow("f", 0, b"", pack_body(steps))
        self.limit = limit
        self.n = 0
        self.move = None
        self.begun = []
        self.ends = []

    def tell(self, *reported, more=False, states=None):
        feed = []
        for job_id, state, *data in reported:
            self.n += 1
            feed.append(JobChange(self.n, f"f~{job_id}" if job_id else "f", state, *data))
        self.move = move = move_of(self.row, feed, self.limit, more=more, states=states)
        self.row = FlowRow("f", self.row.version + 1, move.plan or b"", None)
        self.begun += [job_id.partition("~")[2] for job_id, _ in move.begin]
        self.ends += [move.end] if move.end else []
        return move

    def done(self, *job_ids):
        return self.tell(*[(job_id, S.COMPLETED) for job_id in job_ids])


def chord(jobs, **more):
    return Flow(step("parts", jobs=jobs, many=True), step("total", "parts"), **more)


def test_a_callback_begins_once_when_all_parts_are_done():
    flow = chord(3)
    assert flow.tell(("", S.WAITING)).begin == ()
    flow.done("parts~0", "parts~2")
    flow.tell(("parts~0", S.COMPLETED))
    assert flow.begun == []
    assert flow.done("parts~1").begin == (("f~total", 0.0),)
    flow.tell(("parts~1", S.COMPLETED))
    assert flow.begun == ["total"]
    assert flow.done("total").end is FlowEnd.CONCLUDE


def test_a_chain_goes_on_step_by_step_with_its_delays():
    flow = Flow(step("a"), step("b", "a", delay_s=2.5), step("c", "b"))
    assert flow.done("a").begin == (("f~b", 2.5),)
    assert flow.done("b").begin == (("f~c", 0.0),)
    flow.done("c")
    assert flow.ends == [FlowEnd.CONCLUDE]


def test_a_step_without_jobs_is_done_and_so_is_an_empty_workflow():
    flow = Flow(step("none", jobs=0), step("after", "none"))
    assert flow.tell(("", S.WAITING)).begin == (("f~after", 0.0),)
    assert Flow().tell(("", S.WAITING)).end is FlowEnd.CONCLUDE


def test_after_a_failure_all_else_goes_on_and_then_it_has_failed():
    flow = Flow(step("a"), step("b"), step("after a", "a"), step("after b", "b"), step("last", "after a"))
    flow.tell(("a", S.FAILED))
    assert flow.begun == flow.ends == []
    flow.done("b")
    assert flow.begun == ["after b"]
    move = flow.done("after b")
    assert move.end is FlowEnd.GIVE_UP
    assert move.rests
    assert b"step a failed" in move.error


def test_an_always_step_begins_however_it_went_and_the_workflow_has_failed_all_the_same():
    flow = Flow(step("a"), step("b", "a"), step("tell", "a", "b", always=True))
    assert flow.tell(("a", S.FAILED)).begin == (("f~tell", 0.0),)
    assert flow.done("tell").end is FlowEnd.GIVE_UP
    fine = Flow(step("a"), step("b", "a"), step("tell", "a", "b", always=True))
    fine.done("a")
    fine.done("b")
    assert fine.begun == ["b", "tell"]
    assert fine.done("tell").end is FlowEnd.CONCLUDE


def test_failure_is_not_final_while_feed_items_remain():
    flow = Flow(step("a"), step("tell", "a", always=True))
    move = flow.tell(("a", S.FAILED), more=True)
    assert (move.begin, move.end, move.check_s) == ((), None, AGAIN_S)
    assert not move.rests, "the store would refuse it for the unread changes, for ever"
    flow.tell(("a", S.READY))
    assert flow.done("a").begin == (("f~tell", 0.0),)
    single = Flow(step("a"))
    assert single.tell(("a", S.FAILED), more=True).end is None
    assert single.tell().end is FlowEnd.GIVE_UP


def test_workflow_reopens_and_continues_when_a_step_is_retried():
    flow = chord(2)
    flow.done("parts~0")
    assert flow.tell(("parts~1", S.FAILED)).end is FlowEnd.GIVE_UP
    assert flow.tell(("parts~1", S.READY)).end is FlowEnd.REOPEN
    assert flow.done("parts~1").begin == (("f~total", 0.0),)
    flow.done("total")
    assert flow.ends == [FlowEnd.GIVE_UP, FlowEnd.REOPEN, FlowEnd.CONCLUDE]


def test_a_retry_of_the_workflow_is_one_of_all_that_failed():
    flow = chord(4, limit=2)
    flow.tell(*[(f"parts~{place}", S.FAILED) for place in range(4)])
    assert flow.ends == [FlowEnd.GIVE_UP]
    assert flow.tell(("", S.WAITING)).retry == ("f~parts~0", "f~parts~1")
    assert flow.move.check_s == AGAIN_S
    assert flow.tell().retry == ("f~parts~2", "f~parts~3")
    flow.tell(*[(f"parts~{place}", S.READY) for place in range(4)])
    assert flow.done(*[f"parts~{place}" for place in range(4)]).begin == (("f~total", 0.0),)


def test_a_large_step_begins_in_parts():
    flow = Flow(step("list"), step("pages", "list", jobs=5), step("total", "pages"), limit=2)
    assert [len(flow.done("list").begin), len(flow.tell().begin), len(flow.tell().begin)] == [2, 2, 1]
    assert flow.move.check_s > AGAIN_S
    flow.done(*[f"pages~{place}" for place in range(5)])
    assert flow.begun[-1] == "total"


def test_cancelling_it_stops_what_runs_and_leaves_the_cleaning_up():
    flow = Flow(step("a"), step("b", "a"), step("clean", "a", "b", always=True))
    move = flow.tell(("", S.CANCELLED))
    assert (move.cancel, move.stop, move.begin) == (("f~b", "f~a"), True, ()) or sorted(move.cancel) == ["f~a", "f~b"]
    assert flow.tell(("a", S.CANCELLED), ("b", S.CANCELLED)).begin == (("f~clean", 0.0),)
    assert flow.done("clean").end is None


def test_cleaning_up_waits_for_all_before_it_also_when_the_step_between_was_cancelled():
    flow = Flow(step("a"), step("b", "a"), step("clean", "b", always=True))
    flow.tell(("", S.CANCELLED))
    flow.tell(("b", S.CANCELLED))
    assert flow.begun == []
    flow.tell(("a", S.CANCELLED))
    assert flow.begun == ["clean"]


def test_cancelled_workflow_with_a_running_part_is_polled_as_often():
    """Should the end of that part not enter the feed, the cleaning up would wait for long."""
    flow = Flow(step("a"), step("clean", "a", always=True))
    assert flow.tell(("", S.CANCELLED)).check_s == CHECK_S
    assert flow.tell(("a", S.CANCELLED)).check_s == CHECK_S
    flow.done("clean")
    assert flow.tell(states={"f": S.CANCELLED}).check_s == CHECK_ENDED_S


def test_failed_workflow_is_polled_soon_for_an_unreported_cancel():
    """Before a migration, when its time was up: what waits for the failed step would wait for long."""
    flow = Flow(step("a"), step("b", "a"))
    assert flow.tell(("a", S.FAILED)).check_s == CHECK_S
    move = flow.tell(states={"f": S.CANCELLED, "f~a": S.FAILED})
    assert (move.cancel, move.check_s) == (("f~b",), CHECK_ENDED_S)
    other = Flow(step("a"), step("b", "a"))
    other.tell(("a", S.FAILED))
    assert other.tell(states={"f": S.FAILED, "f~a": S.FAILED}).check_s == CHECK_ENDED_S


def test_one_that_is_gone_takes_along_what_waits_and_its_results():
    flow = Flow(step("a"), step("b", "a"), step("clean", "b", always=True))
    move = flow.tell(("", S.FORGOTTEN))
    assert sorted(move.cancel) == ["f~a", "f~b", "f~clean"]
    assert (move.plan, move.stop) == (None, False)


def test_a_waiting_job_that_is_cancelled_does_not_begin_its_step():
    flow = Flow(step("a"), step("b", "a", jobs=2), step("c", "b"))
    assert flow.tell(("b~0", S.CANCELLED)).begin == ()
    assert flow.done("a").begin == (("f~b~1", 0.0),)
    assert flow.done("b~1").end is FlowEnd.GIVE_UP
    assert b"1 of 2 jobs did not complete" in flow.move.error


def test_a_running_job_adds_steps_that_its_followers_wait_for():
    flow = Flow(step("a"), step("b", "a"))
    more = pack_addition([step("more", jobs=2, at=At.WAITS), step("again", "more")])
    assert flow.tell(("a", S.RUNNING, more)).begin == (("f~more~0", 0.0), ("f~more~1", 0.0))
    flow.tell(("a", S.RUNNING, more))
    assert flow.done("a").begin == ()
    assert flow.done("more~0", "more~1").begin == (("f~again", 0.0),)
    assert flow.done("again").begin == (("f~b", 0.0),)


def test_poll_finds_unreported_changes():
    flow = Flow(step("a"), step("b", "a"), step("c"))
    flow.tell(("c", S.FAILED))
    assert to_check(flow.row) == ["f", "f~a", "f~c"]
    move = flow.tell(states={"f": S.WAITING, "f~a": S.COMPLETED, "f~c": S.READY})
    assert (move.begin, move.found, move.rests) == ((("f~b", 0.0),), ("f~a",), True)
    assert plan_of(flow.row).step("c").jobs == bytes([At.OPEN])
    assert flow.tell(states={}).plan is None


def test_a_plan_is_the_same_after_its_bytes():
    plan = FlowPlan([step("a", jobs=3), step("b", "a", always=True, delay_s=1.5)], Root.FAILED)
    again = decode_plan(encode_plan(plan))
    assert (again.steps, again.root) == (plan.steps, plan.root)


@pytest.mark.parametrize(
    "steps",
    [
        [step("a", "b"), step("b", "a")],
        [step("a", "a")],
        [step("a"), step("a")],
        [step("")],
        [step("a", jobs=10_001), step("b", jobs=10_000)],
    ],
    ids=["circle", "itself", "twice", "no name", "too many"],
)
def test_invalid_plan_is_refused(steps):
    with pytest.raises(CodecError):
        first_plan(pack_body(steps))
    assert plan_of(FlowRow("f", 0, b"", pack_body(steps))).root is Root.GONE


def test_wait_reason_is_one_sentence():
    from callboard.core.workflows.wait_reason import describe_waiting  # noqa: PLC0415

    flow = Flow(step("pages", jobs=3, many=True), step("total", "pages"), step("end", "total"))
    flow.done("pages~0")
    code, message = describe_waiting("f~total", plan_of(flow.row))
    assert (code, message) == ("steps", "it waits for step pages (1 of 3 jobs are done)")
    code, message = describe_waiting("f", plan_of(flow.row))
    assert code == "steps"
    assert "0 of its 3 steps are done" in message
    assert "`callboard why f~pages~1`" in message
    flow.tell(("pages~1", S.FAILED), ("pages~2", S.CANCELLED))
    assert describe_waiting("f~end", plan_of(flow.row))[0] == "step_failed"
    assert "`callboard failed retry f`" in describe_waiting("f~total", plan_of(flow.row))[1]
    assert describe_waiting("f~total", None)[0] == describe_waiting("f~other", plan_of(flow.row))[0] == "no_workflow"
    assert describe_waiting("f", first_plan(pack_body([step("a", at=At.DONE)])))[0] == "steps"
