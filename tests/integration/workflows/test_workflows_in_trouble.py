"""Workflow problems reported by users of other job queues, each tested with real nodes."""

from __future__ import annotations

import shutil
import signal
import sqlite3
from pathlib import Path

import pytest
from clikit import Place
from kit import eventually

from callboard import JobFailed, Workflow, chain, chord, group, result

APP = Path(__file__).with_name("situations_app.py")
DEADLINE_S = 60


class Situation:
    """A folder with jobs, and what they noted."""

    def __init__(self, folder: Path) -> None:
        shutil.copy(APP, folder)
        self.place = Place(folder)
        self.queue = self.place.client.queue

    def node(self, *args: str):
        return self.place.node("--queue", "default:4", *args, app="situations_app")

    def records(self, about: str) -> list[str]:
        path = self.place.folder / "notes.txt"
        lines = path.read_text().splitlines() if path.exists() else []
        return [line for line in lines if line.startswith(about)]

    def until(self, what: str, times: int = 1) -> None:
        """Somebody noted this."""
        eventually(lambda: len(self.records(what)) >= times, DEADLINE_S, f"{what!r} is noted")

    def go(self, what: str) -> None:
        (self.place.folder / f"go {what}").touch()

    def state(self, job_id: str, state: str) -> None:
        eventually(lambda: self.queue.job(job_id).state == state, DEADLINE_S, f"{job_id} is {state}")


@pytest.fixture(scope="module")
def jobs():
    import situations_app  # noqa: PLC0415 - it defines jobs, which other modules' tests must not see

    return situations_app


@pytest.fixture(scope="module")
def here(tmp_path_factory):
    """With a node that lives on."""
    found = Situation(tmp_path_factory.mktemp("trouble"))
    with found.node():
        yield found


@pytest.fixture
def mortal(tmp_path):
    """Without one: the test starts and kills them."""
    return Situation(tmp_path)


@pytest.mark.slow
def test_callbacks_run_although_all_parts_end_at_nearly_the_same_time(here, jobs):
    flows = [
        here.queue.push(chord([jobs.say.bind("crowd")] * 100, jobs.say.bind("crowd's callback"))) for _ in range(5)
    ]
    assert here.queue.results(flows, DEADLINE_S) == ["crowd's callback"] * 5
    assert len(here.records("crowd")) == 505


@pytest.mark.slow
def test_a_callback_runs_once_although_its_last_part_ran_twice(mortal, jobs):
    flow = mortal.queue.push(chord([jobs.say.bind("part"), jobs.waits.bind("last")], jobs.say.bind("callback")))
    with mortal.node() as node:
        mortal.until("last")
        node.signal(signal.SIGKILL)
    with mortal.node():
        mortal.until("last", 2)
        mortal.go("last")
        assert mortal.queue.result(flow, DEADLINE_S) == "callback"
    assert mortal.records("callback") == ["callback"]


def test_a_callback_does_not_begin_before_jobs_that_a_part_added(here, jobs):
    flow = here.queue.push(chord([jobs.finds.bind("early", 20)], jobs.say.bind("early callback", of=result())))
    assert here.queue.result(flow, DEADLINE_S) == [20]
    assert here.records("early") == ["early found"] * 20 + ["early callback"]


def test_a_workflow_does_not_wait_for_ever_for_a_part_that_failed(here, jobs):
    flow = here.queue.push(chord([jobs.breaks.bind("bad"), jobs.say.bind("good")], jobs.say.bind("after bad")))
    with pytest.raises(JobFailed, match=r"1 of 2 jobs did not complete"):
        here.queue.result(flow, DEADLINE_S)
    assert here.records("after bad") == []


@pytest.mark.ci
def test_a_workflow_does_not_wait_for_ever_for_a_part_that_was_deleted(here, jobs):
    here.place.ok("pause", "attic")
    flow = here.queue.push(
        Workflow()
        .add("a", jobs.say.bind("deleted"), queue="attic")
        .add("clean", jobs.say.bind("clean after deleted"), after="a", always=True)
    )
    here.place.ok("purge", "attic", "--yes")
    here.until("clean after deleted")
    here.state(flow, "failed")


def test_cleaning_up_what_has_ended_takes_nothing_from_the_callback(here, jobs):
    parts = [jobs.say.bind("kept"), jobs.waits.bind("slow")]
    flow = here.queue.push(Workflow().add("parts", parts).add("end", jobs.say.bind("kept callback", of=result())))
    here.state(f"{flow}~parts~0", "completed")
    here.place.ok("prune", "--yes")
    here.go("slow")
    assert here.queue.result(flow, DEADLINE_S) == ["kept", "slow"]


@pytest.mark.slow
def test_a_job_is_no_larger_for_what_comes_after_it(here, jobs):
    def largest(layers: int) -> int:
        layer = chord([jobs.say.bind("small")] * 3, jobs.say.bind("small"))
        flow = here.queue.push(chain(*[layer] * layers))
        here.queue.result(flow, DEADLINE_S)
        with sqlite3.connect(here.place.folder / "callboard.db") as store:
            ((size,),) = store.execute("SELECT max(length(bodies)) FROM callboard_packs WHERE id LIKE ?", [f"{flow}~%"])
        return size

    assert largest(40) == largest(2)


def test_deeply_nested_error_is_reported_once(here, jobs):
    inner = Workflow().add("first", group([jobs.say.bind("deep"), jobs.breaks.bind("deep error")]))
    inner.add("second", chain(jobs.say.bind("deep never"), jobs.say.bind("deep never")), after="first")
    outer = Workflow().add("all", Workflow().add("part", inner)).add("end", jobs.say.bind("deep never"), after="all")
    outer.add("tell", jobs.say.bind("deep told"), after="*", always=True)
    flow = here.queue.push(outer)
    with pytest.raises(JobFailed, match=r"step all/part/first"):
        here.queue.result(flow, DEADLINE_S)
    assert sorted(here.records("deep")) == ["deep", "deep error", "deep told"]


def test_cancelling_one_cancels_all_that_is_left(here, jobs):
    flow = here.queue.push(
        Workflow()
        .add("a", jobs.waits.bind("cancelled"))
        .add("b", jobs.say.bind("cancelled rest"), after="a")
        .add("clean", jobs.say.bind("clean after cancel"), after="b", always=True)
    )
    here.until("cancelled")
    here.place.ok("cancel", flow)
    here.until("clean after cancel")
    assert [here.queue.job(f"{flow}~{step}").state for step in "ab"] == ["cancelled"] * 2
    assert here.records("cancelled") == ["cancelled"]


def test_a_chain_goes_on_after_a_link_that_was_tried_again(here, jobs):
    flow = here.queue.push(chain(*[jobs.stumbles.bind(f"link {number}") for number in range(3)]))
    assert here.queue.result(flow, DEADLINE_S) == "link 2"
    assert here.records("link") == ["link 0", "link 0", "link 1", "link 1", "link 2", "link 2"]


@pytest.mark.ci
def test_a_callback_of_no_parts_runs(here, jobs):
    assert here.queue.result(here.queue.push(chord([], jobs.say.bind("none", of=result()))), DEADLINE_S) == []
    empty_between = chain(jobs.say.bind("one"), group([]), jobs.say.bind("two"))
    assert here.queue.result(here.queue.push(empty_between), DEADLINE_S) == "two"


@pytest.mark.slow
def test_cleaning_up_begins_although_the_step_before_died_with_its_node(mortal, jobs):
    mortal.queue.push(chain(jobs.waits_once.bind("alone"), jobs.say.bind("never")))
    flow = mortal.queue.push(
        Workflow().add("a", jobs.waits_once.bind("doomed")).add("clean", jobs.say.bind("clean"), after="a", always=True)
    )
    with mortal.node() as node:
        mortal.until("doomed")
        node.signal(signal.SIGKILL)
    with mortal.node():
        mortal.until("clean")
        mortal.state(flow, "failed")
    assert mortal.records("never") == []
