"""Workflows as people write them: chains side by side, results in lists, failures that are tolerated."""

from __future__ import annotations

from datetime import datetime
from zoneinfo import ZoneInfo

import pytest

import callboard
from callboard import InvalidArgument, JobFailed, NotFound, Workflow, chain, chord, group, result, testing
from callboard.core.codec import decode
from callboard.core.definitions.inputs import inputs_of, read_inputs
from callboard.core.errors import CodecError
from callboard.core.storage.key_spec import unpack_key_spec

ran: list[object] = []
broken: set[object] = set()


@callboard.job(name="shapes.same", max_attempts=1)
def same(value: object = None) -> object:
    if repr(value) in broken:
        raise ValueError(value)
    ran.append(value)
    return value


@callboard.job(name="shapes.tenfold", max_attempts=1)
def tenfold(number: int) -> int:
    return same(10 * number)


@callboard.job(name="shapes.slow")
def slow(value: int) -> int:
    callboard.current_job().sleep("a while", 60)
    return value


@callboard.job(name="shapes.pay", limit="stripe")
def pay() -> None:
    pass


@callboard.job(name="shapes.find", max_attempts=2, retry_after=0)
def find(*, collects: bool = True, fails: bool = False) -> None:
    job = callboard.current_job()
    job.workflow.add("pages", [same.bind(1), same.bind(2)])
    if collects:
        job.workflow.add("collect", same.bind(result("pages")))
        job.workflow.add("tell", same.bind({"all": result("collect")}))
    if fails and job.attempt == 1:
        raise ValueError("again")
    job.workflow.add("pages", [same.bind(3)])


@callboard.job(name="shapes.part")
def part(first: int) -> object:
    return callboard.current_job().run("part", group(tenfold.bind(first + more) for more in range(3)))


@pytest.fixture
def queue():
    ran.clear()
    broken.clear()
    with testing.as_default(testing.memory_queue()) as queue:
        yield queue


def outcome(queue, flow, **options):
    flow_id = queue.push(flow, **options)
    testing.drain(queue, delayed=True)
    return queue.result(flow_id, 0)


def branches(*numbers):
    return [chain(same.bind(number), tenfold.bind(result()), tenfold.bind(result())) for number in numbers]


def test_a_quick_chain_does_not_wait_for_a_slow_one(queue):
    chains = [chain(job.bind(number), tenfold.bind(result())) for number, job in ((1, slow), (2, same))]
    flow_id = queue.push(chord(chains, same.bind(result())))
    testing.drain(queue)
    assert ran == [2, 20]
    assert len(queue.steps(flow_id)) == 3
    testing.drain(queue, delayed=True)
    assert queue.result(flow_id, 0) == [10, 20]


def test_a_chain_that_fails_holds_up_no_other_and_goes_on_after_a_retry(queue):
    broken.add("1")
    flow_id = queue.push(group(branches(1, 2)))
    testing.drain(queue)
    assert ran == [2, 20, 200]
    with pytest.raises(JobFailed, match="1 of 2 jobs did not complete"):
        queue.result(flow_id, 0)
    broken.clear()
    queue.failed.retry(flow_id)
    testing.drain(queue)
    assert queue.result(flow_id, 0) == [100, 200]
    queue.rerun(flow_id, "jobs")
    assert len(testing.drain(queue).runs) == 6


def test_results_stand_in_lists_and_dicts_beside_other_values(queue):
    when = datetime(2030, 1, 1, tzinfo=ZoneInfo("Europe/Berlin"))
    flow = Workflow().add("a", same.bind(1)).add("b", [same.bind(2)])
    flow.add("all", same.bind({"of": [result("a"), (result("b"), when)], "again": result("a")}))
    found = outcome(queue, Workflow().add("inner", flow))
    assert found == {"of": [1, [[2], when]], "again": 1}
    assert found["of"][1][1].tzinfo == when.tzinfo


def test_a_list_alone_is_a_chain_and_among_others_a_step(queue):
    assert outcome(queue, chain([slow.bind(1), tenfold.bind(result())])) == 10
    assert outcome(queue, chain(same.bind(0), [same.bind(1), same.bind(2)], same.bind(result()))) == [1, 2]


def test_a_workflow_without_steps_keeps_its_place(queue):
    assert outcome(queue, chain(slow.bind(1), chain(), chain(chain()), tenfold.bind(result()))) == 10
    flow = Workflow().add("a", slow.bind(1)).add("none", Workflow(), after="a").add("b", same.bind(2), after="none")
    ran.clear()
    queue.push(flow)
    testing.drain(queue)
    assert ran == []


@pytest.mark.ci
@pytest.mark.parametrize(("may_fail", "enough"), [(2, True), (1, False), (0.5, True), (0.49, False), (True, True)])
def test_allowed_number_of_failures_is_tolerated(queue, may_fail, enough):
    broken.update({"1", "40"})
    for jobs, expected in (
        ([same.bind(n) for n in (1, 2, 3, 40)], [None, 2, 3, None]),
        (branches(1, 2, 3, 4), [None, 200, 300, None]),
    ):
        flow = chord(jobs, same.bind(result()), may_fail=may_fail)
        if enough:
            assert outcome(queue, flow) == expected
        else:
            with pytest.raises(JobFailed):
                outcome(queue, flow)


def test_a_retry_of_the_workflow_leaves_tolerated_failures_and_one_of_theirs_opens_it(queue):
    broken.update({"1", "[None]"})
    flow_id = queue.push(chord([same.bind(1)], same.bind(result()), may_fail=1))
    testing.drain(queue)
    broken.clear()
    queue.failed.retry(flow_id)
    testing.drain(queue)
    assert ran == [[None]]
    queue.failed.retry(f"{flow_id}~jobs~0")
    testing.drain(queue)
    assert ran == [[None], 1]
    assert queue.result(flow_id, 0) == [None]


def test_added_jobs_may_fail_as_their_step_allows(queue):
    broken.add("3")
    flow = Workflow().add("pages", [], may_fail=0.4).add("find", find.bind(collects=False))
    assert outcome(queue, flow.add("all", same.bind(result("pages")), after="find")) == [1, 2, None]


@pytest.mark.parametrize("fails", [False, True])
def test_a_running_job_adds_who_collects_what_it_finds_also_later(queue, fails):
    flow = Workflow().add("find", find.bind(fails=fails)).add("end", same.bind("end"), after="find")
    assert outcome(queue, flow) == "end"
    assert ran[3:] == [[1, 2, 3], {"all": [1, 2, 3]}, "end"]


@pytest.mark.parametrize("options", [{}, {"tenant": "acme"}], ids=["plain", "gated"])
def test_a_workflow_begins_after_its_delay_and_only_once_so(options):
    ran.clear()
    clock = testing.FakeClock()
    with testing.as_default(testing.memory_queue(clock)) as queue:
        flow = Workflow().add("a", same.bind("a"), expires=10).add("none", [])
        flow_id = queue.push(flow.add("b", same.bind("b"), after="none"), delay=60, **options)
        testing.drain(queue)
        clock.advance(59)
        assert not testing.drain(queue).runs
        clock.advance(1)
        testing.drain(queue)
        assert sorted(ran) == ["a", "b"]
        queue.rerun(flow_id, "b")
        assert len(testing.drain(queue).runs) == 1


def test_tenant_and_limit_hold_for_all_jobs_beside_their_own_keys(queue):
    outcome(queue, chain(pay.bind(), find.bind(collects=False)), tenant="acme", limit="imports")
    root, *jobs = queue.store.pushed
    found = [unpack_key_spec(job.key_spec) for job in jobs]
    assert root.key_spec is None
    assert {one.tenant.name for one in found} == {"acme"}
    assert [one.keys for one in found] == [("imports", "stripe"), *[("imports",)] * 4]


def test_each_job_may_have_a_workflow_of_its_own(queue):
    assert outcome(queue, group([part.bind(0), part.bind(3)])) == [[0, 10, 20], [30, 40, 50]]


def test_a_callback_may_wait_for_as_many_jobs_as_a_workflow_has_in_lists():
    assert len(chord([same.bind()] * 10_000, same.bind(result())).definitions) == 10_001


def test_a_report_that_was_pruned_stays_done_and_can_not_be_rerun(queue):
    broken.add("1")
    flow_id = queue.push(Workflow().add("a", same.bind(1)).add("tell", same.bind(result()), always=True))
    testing.drain(queue)
    table = queue.store._table
    table.prune(table.by_id[f"{flow_id}~tell"], queue.store.store_now_ms())
    with pytest.raises(NotFound, match="not kept any more"):
        queue.rerun(flow_id, "a")
    broken.clear()
    queue.failed.retry(flow_id)
    testing.drain(queue)
    assert (queue.result(flow_id, 0), ran) == (1, [None, 1])


def test_plan_without_new_features_is_readable_by_each_version():
    root, _, last = chain(same.bind(1), tenfold.bind(result())).jobs("f", "q", {})
    assert decode(root.body)["w"][0] == ["shapes.same", [], False, False, 0.0, 1, 1]
    assert decode(last.body) == {"a": {}, "c": 0, "r": {"number": ["f~shapes.same", False, 1]}}


@pytest.mark.parametrize(
    ("build", "message"),
    [
        (lambda: group([*branches(1), same.bind()]), "equal lengths.*number 1 has 1 where the first has 3"),
        (lambda: group([chain()]), "of one job at least"),
        (lambda: group([group([same.bind()])]), "chains of single jobs"),
        (lambda: group([Workflow().add("a", same.bind()).add("b", same.bind())]), "is not, at its step 'b'"),
        (lambda: group([chain(same.bind()), Workflow().add("a", same.bind(), delay=1)]), "the same options"),
        (lambda: Workflow().add("a", branches(1), always=True), "not for a list of chains"),
        (lambda: Workflow().add("a", chain(same.bind()), may_fail=1), "may_fail= is for single steps"),
        (lambda: group([], may_fail=1.5), "may_fail is a number of jobs"),
        (lambda: group([], may_fail=-1), "may_fail is a number of jobs"),
        (lambda: Workflow().add("a", chain()).add("b", same.bind(result("a"))), "without steps, and has no result"),
        (
            lambda: chain(same.bind(), same.bind([result(), object()])).jobs("f", "q", {}),
            r"value other than result\(\)",
        ),
        (lambda: chain(same.bind()).jobs("f", "q", {"delay": 5, "expires": 5}), "would expire"),
        (lambda: group([same.bind()] * 10_001), r"current_job\(\).run"),
    ],
)
def test_invalid_shape_is_refused_by_name(build, message):
    with pytest.raises(InvalidArgument, match=message):
        build()


@pytest.mark.parametrize(
    "found",
    [
        ["f~a", True, 2, 2],
        ["f~a", True, 1 << 40],
        {"of": b"", "in": []},
        {"of": b"\x92\x00\x90", "in": [[[3], ["f~a", False, 1]]]},
        {"of": b"\x92\x00\x90", "in": [[[], ["f~a", False, 1]]]},
    ],
)
def test_inputs_that_are_none_of_ours_are_refused(found):
    with pytest.raises(CodecError):
        read_inputs(inputs_of({"x": found}), lambda _: {}, lambda _: None)
