"""Sleeping and waiting jobs as users see them, on each store: reasons, histories, pages and buttons."""

from __future__ import annotations

import asyncio
import html
import re
import shlex
from functools import partial
from unittest.mock import Mock

import pytest
from durable_rig import DAY_S
from kit import eventually
from numberskit import read
from shownkit import Shown, shown_on
from webkit import EVIL

import callboard
from callboard.core.durable.events import event_id
from callboard.core.durable.sleepers import due_ms_of
from callboard.core.execution.run_entries import put_steps
from callboard.core.kv.kinds import AWAITS, DATA, EVENT
from callboard.core.kv.values import Change, Drop, Put
from callboard.core.messages import ForgetFailed
from callboard.core.monitoring.health import QueueStats
from callboard.core.monitoring.history import timeline
from callboard.core.records import JobState
from callboard.monitoring.healthcheck import HealthChecker
from callboard.reads import progress
from callboard.runtime.metrics import of_cluster
from callboard.web.access import Role
from callboard.web.job_rows import job_rows

pytestmark = pytest.mark.store_agnostic

HOUR_S = 3_600


@callboard.job(name="shown.ask")
def ask(event: str = "approved", timeout: float | None = None):
    return callboard.current_job().receive(event, timeout=timeout, default="nobody")


@callboard.job(name="shown.fulfil")
def fulfil():
    job = callboard.current_job()
    job.step("charge", int)
    job.receive("approved")
    job.receive("paid", timeout=DAY_S)
    job.sleep("until the review", 30 * DAY_S)
    return job.run("review", ask.bind("stars"))


@callboard.job(name="shown.wait_for")
def wait_for(what: str):
    job = callboard.current_job()
    if what == "timer":
        job.sleep("embargo", 3 * DAY_S)
    elif what == "child":
        job.run("review", ask.bind(EVIL))
    else:
        job.receive("ok", question="Refund to Quito?", details={"password": "s3cret"})


@callboard.job(name="shown.text", max_attempts=1)
def text(length: int):
    return bytes(length).decode()


@pytest.fixture
def days(rig, monkeypatch) -> Shown:
    return shown_on(rig, monkeypatch)


@callboard.job(name="shown.repeats")
def repeats():
    for _ in range(2):
        callboard.current_job().step("same", int)


@callboard.job(name="shown.above")
def above(levels: int):
    callboard.current_job().run("below", above.bind(levels - 1) if levels else repeats.bind())


@pytest.mark.ci
@pytest.mark.commit("sealed")
def test_refused_job_shows_with_what_waits_behind_it(days: Shown):
    top, follower = (days.queue.push(job, serial="k") for job in (above.bind(1), text.bind(1)))
    days.work()
    (refused,) = (job.id for job in days.queue.jobs(state="failed"))
    assert f"`callboard cancel '{refused}'` undoes it" in days.why(refused).sentence
    assert all(f"Job {refused} was refused" in days.why(job_id).sentence for job_id in (top, follower))
    status = days.board.client.status()
    assert (status.health, days.queue.health().status) == ("warning", "warning")
    assert status.summary.startswith("A refused job needs a decision")
    assert "1 refused job needs a decision, and 3 more jobs wait" in days.page("")
    assert all(part in days.page("job", id=refused) for part in ("nothing is undone yet", "Cancel"))
    assert {one.name: one.samples[0].value for one in of_cluster(days.rig.store) if "refused" in one.name} == {
        "callboard_jobs_refused": 1,
        "callboard_jobs_behind_refused": 3,
    }


@callboard.job(name="shown.refund")
def refund(): ...


@callboard.job(name="shown.saga", permanent=ZeroDivisionError)
def saga(then: str):
    job = callboard.current_job()
    job.compensate("refund", refund.bind())
    job.step("charge", int)
    if then == "sleep":
        job.sleep("cool down", DAY_S)
    elif then == "receive":
        job.receive("paid")
    job.step("ship", lambda: 1 / (then != "fail"))


@pytest.mark.parametrize("scan_max", [progress.SCAN_MAX, 4])
def test_workflows_lists_durable_functions_with_their_steps(days: Shown, monkeypatch, scan_max):
    monkeypatch.setattr(progress, "SCAN_MAX", scan_max)
    days.queue.push(text.bind(1), id="plain")
    for then in ("sleep", "receive", "fail", "end", "finish"):
        days.queue.push(saga.bind(then), id=then)
    days.work()
    page = read(days.page("workflows"))
    for row in (
        "shown.saga sleep in progress cool down sleeps 1 ",
        "shown.saga receive in progress paid waits for the event 1 ",
        "shown.saga fail failed ship failed: ZeroDivisionError 1 ",
        "shown.saga end completed ship done 2 ",
        "compensations undo.fail completed",
    ):
        assert row in page
    assert "plain" not in page
    assert "cool down" not in days.page("workflows", state="completed")
    monkeypatch.setattr(progress, "PAGES_MAX", 0)
    assert "sleep in progress too many steps" in read(days.page("workflows"))


def test_overview_sums_up_compensations_without_internal_names(days: Shown):
    days.queue.push_many([saga.bind("fail")] * 3)
    days.queue.push(callboard.chain(text.bind(1)))
    days.work()
    page = days.page("")
    assert "3 sagas were compensated in the last hour: 3 completed" in read(page)
    assert "~workflow" not in page
    assert days.page("workflows", kind="compensations").count("/workflow?id=") == 3


def heading(page: str) -> str:
    """The page's main sentence. That of a job stands below its name."""
    return html.unescape((re.search('id="why">(.*?)</p>', page) or re.search("<h1>(.*?)</h1>", page))[1])


def buttons(page: str) -> list[str]:
    return [html.unescape(label) for label in re.findall(r'value="send">.*?<button[^>]*>(.*?)</button>', page)]


@pytest.mark.ci
@pytest.mark.parametrize("options", [{}, {"limit": "shop"}, {"tenant": "acme"}], ids=["plain", "key", "tenant"])
def test_why_says_what_is_awaited_since_when_and_until_when(days: Shown, options):
    days.queue.push(ask.bind(timeout=14 * DAY_S), id="order:17", **options)
    days.work()
    days.work(3 * HOUR_S)
    assert days.rig.state("order:17") is (JobState.WAITING if options else JobState.DELAYED)
    assert days.why("order:17") == (
        "event",
        (
            "it has waited for the event approved for 3 h; if none comes within 14 days, it goes on without; "
            "`callboard send order:17 approved` sends it"
        ),
    )
    assert timeline(days.rig.record("order:17"))[-1].what == "due"
    days.queue.send("order:17", "approved")
    assert days.why("order:17").code in ({"waking", "no_leader"} if options else {"next"})
    assert buttons(days.page("job", id="order:17")) == []
    days.work()
    assert days.why("order:17").code == "completed"


def test_a_list_says_what_each_job_waits_for_in_a_fixed_number_of_reads(days: Shown, monkeypatch):
    def push_and_list(**settings) -> tuple[str, int]:
        for what in ("timer", "child", "approval"):
            days.queue.push(wait_for.bind(what))
        days.work()
        board, store = days.board_for("read", **settings), days.queue.store
        with monkeypatch.context() as patch:
            patch.setattr(store, "read_entries", reads := Mock(wraps=store.read_entries))
            patch.setattr("callboard.web.jobs.job_rows", partial(counted, reads))
            return read(board.page("jobs", q="state:delayed")), counts.pop()

    def counted(reads, *arguments):
        reads.reset_mock()
        rows = job_rows(*arguments)
        counts.append(reads.call_count)
        return rows

    counts: list[int] = []
    (text, few), (hidden, many) = push_and_list(), push_and_list(seeing=Role.OPERATE)
    assert re.search(r"waits for the end of its sleep 'embargo' 1 until \w+ \d+ \w+, \d\d:\d\d", text)
    for awaited in ("its run 'review'", f"the event {EVIL}", "approval: Refund to Quito? (password: "):
        assert f"waits for {awaited}" in text
    assert ("s3cret" in text, "Quito" in hidden, hidden.count("waits for approval: ok")) == (False, False, 2)
    assert 0 < few == many


@pytest.mark.ci
@pytest.mark.parametrize("options", [{}, {"limit": "shop"}], ids=["plain", "key"])
def test_a_wait_without_a_deadline_is_due_at_no_time(days: Shown, options):
    job_id = days.queue.push(ask.bind(), **options)
    days.work()
    record = days.rig.record(job_id)
    assert ", without a deadline; " in days.why(job_id).sentence
    assert (due_ms_of(record), timeline(record)[-1].what) == (None, "sleep")
    assert days.queue.job(job_id).due_at is None
    assert "when it is woken" in days.page("job", id=job_id)
    assert ">the event approved</td>" in days.page("jobs", q="state:delayed")
    days.rig.store.cancel(job_id)
    assert (days.why(job_id).code, due_ms_of(days.rig.record(job_id))) == ("cancelled", None)
    assert buttons(days.page("job", id=job_id)) == []


def test_the_command_is_quoted_for_a_shell_and_names_for_a_page(days: Shown):
    name = f"-it's `paid`; {EVIL}"
    days.queue.push(ask.bind(name), id="a", expires=5 * DAY_S)
    days.work()
    message = days.why("a").sentence
    assert "but it expires in 5 days" in message
    assert shlex.split(re.search("`(callboard send.*)` sends it", message)[1]) == ["callboard", "send", "--", "a", name]
    page = days.page("job", id="a")
    assert "<script>alert" not in page
    assert heading(page).endswith("without a deadline, but it expires in 5 days.")
    assert buttons(page) == [f"{name}: yes", f"{name}: no"]


@pytest.mark.ci
def test_long_history_is_shown_in_time_order_and_reveals_a_typo(days: Shown):
    job_id = days.queue.push(fulfil.bind())
    days.work()
    for name in ("aproved", "approved"):
        days.rig.clock.advance(HOUR_S)
        days.queue.send(job_id, name, {"by": "ada"})
    days.work(HOUR_S)
    days.work(DAY_S)
    days.work(3 * DAY_S)
    assert days.why(job_id) == ("asleep", "it has slept for 3 days ('until the review'), and wakes up in 27 days")
    days.work(27 * DAY_S)
    entries = days.history(job_id).entries
    assert sorted((one.what, one.name, one.state) for one in entries[:2]) == [
        ("event", "approved", "awaited"),
        ("step", "charge", "done"),
    ]
    assert [(one.name, one.state, one.value) for one in entries[2:5]] == [
        ("aproved", "unawaited", {"by": "ada"}),
        ("approved", "came", {"by": "ada"}),
        ("paid", "awaited", None),
    ]
    assert {(one.name, one.state) for one in entries[5:]} == {
        ("paid", "missed"),
        ("until the review", "begun"),
        ("review", "begun"),
    }
    child = entries[-1].child
    assert days.why(job_id).code == "run"
    assert f"`callboard why {child}`" in days.why(job_id).sentence
    assert f"`callboard send {job_id} stars` sends it. Job {job_id} started this workflow" in days.why(child).sentence
    page = days.page("job", id=job_id)
    for message in (
        "came, and is not awaited so far: {&#34;by&#34;: &#34;ada&#34;}",
        "none came in time",
        "ran until it had to sleep or wait",
        f'href="/workflow?id={child}"',
    ):
        assert message in page
    hidden = days.board_for("read", seeing=Role.OPERATE).page("job", id=job_id)
    assert ("ada&" in hidden, "came: hidden" in hidden) == (False, True)


def test_the_buttons_answer_once_and_only_for_who_may(days: Shown):
    job_id = days.queue.push(ask.bind())
    days.work()
    fields = {"job": job_id, "event": "approved", "answer": "no"}
    reader = days.board_for("read")
    assert buttons(reader.page("job", id=job_id)) == []
    assert reader.give("send", sure="yes", **fields).status_code == 403
    assert days.board.give("send", {"sec-fetch-site": "cross-site"}, sure="yes", **fields).status_code == 403
    assert "Answer approved with no?" in days.board.give("send", **fields).text
    for wrong, status in (({"answer": "maybe"}, 400), ({"event": "other"}, 409), ({"job": "nobody"}, 404)):
        assert days.board.give("send", sure="yes", **fields | wrong).status_code == status
    assert [one.state for one in days.history(job_id).entries] == ["awaited"]
    assert days.board.give("send", sure="yes", **fields).headers["location"] == f"/job?id={job_id}"
    again = days.board.give("send", sure="yes", **fields | {"answer": "yes"})
    assert (again.status_code, "Nothing was sent" in again.text) == (409, True)
    days.work()
    assert days.result(job_id) is False


@pytest.mark.ci
def test_a_workflow_says_which_step_waits_and_has_the_buttons(days: Shown):
    flow = callboard.Workflow("article").add("chief", ask.bind()).add("all", [ask.bind() for _ in range(3)])
    flow_id = days.queue.push(flow.add("last", ask.bind("printed"), after=["chief", "all"]), id="f")
    days.work()
    assert ". Step chief has waited for the event approved for " in days.why(flow_id).sentence
    assert "`callboard send 'f~all~2' approved` sends it" in days.why("f~all~2").sentence
    page = days.page("workflow", id=flow_id)
    assert heading(page) == "article waits for the event approved."
    assert buttons(page) == ["approved: yes", "approved: no"] * 2
    assert (page.count('class="step running asks"'), "callboard send" in page) == (2, False)
    assert buttons(days.board_for("read").page("workflow", id=flow_id)) == []
    sent = days.board.give("send", sure="yes", job="f~chief", event="approved", answer="yes", flow=flow_id)
    assert sent.headers["location"] == "/workflow?id=f"
    days.work()
    assert [one.state for one in days.history("f~all~0").entries] == ["awaited"]
    for number in range(3):
        days.board.give("send", sure="yes", job=f"f~all~{number}", event="approved", answer="yes", flow=flow_id)
    days.work()
    assert "`callboard send f printed` sends it" in days.why("f~last").sentence
    assert buttons(days.page("workflow", id=flow_id)) == ["printed: yes", "printed: no"]
    assert [(one.name, one.state, one.value) for one in days.history(flow_id).entries] == [("approved", "shared", True)]


@pytest.mark.ci
def test_tolerated_failures_ask_for_no_retry_and_a_large_result_is_named(days: Shown):
    flow = callboard.Workflow().add("parts", [text.bind(1), text.bind(-1)], may_fail=1)
    flow_id = days.queue.push(flow.add("long", text.bind(100_000), after="parts"))
    days.work()
    page = days.page("workflow", id=flow_id)
    assert (heading(page), "retry-step" in page) == ("workflow: completed.", False)
    assert days.board.confirm("retry-step", flow=flow_id, steps="1").status_code == 404
    for shown in (page, days.page("job", id=f"{flow_id}~long")):
        assert "a large result of 100," in shown


@pytest.mark.ci
@pytest.mark.commit("sqlite")
def test_damaged_entries_are_reported(days: Shown):
    job_id = days.queue.push(ask.bind())
    days.work()
    puts = [
        put_steps(job_id, b"\xc1"),
        Put(EVENT, event_id(job_id, "x"), b"\x01", job_id),
        Put(AWAITS, job_id, b"\xc1", job_id),
    ]
    assert days.rig.store.apply_changes([Change(puts, owner=job_id)]).done == (True,)
    assert days.why(job_id).sentence == "it sleeps until it is woken; the store does not say what it waits for"
    assert [sentence.partition(":")[0] for sentence in days.history(job_id).left_out] == [
        "its steps, sleeps and runs can't be read",
        "an event can't be read",
    ]
    assert "An event can&#39;t be read" in days.page("job", id=job_id)


@pytest.mark.ci
def test_sleepers_are_no_backlog_and_nothing_is_behind(days: Shown):
    checker = HealthChecker(days.queue, on_alert=lambda *_: None, thresholds=callboard.Thresholds(pending=1))
    days.queue.push_many([ask.bind() for _ in range(3)])
    days.queue.push(callboard.chain(ask.bind(), ask.bind("then")))
    assert [alert.kind for _, alert in checker.check_now() if alert.kind != "leader"] == ["backlog"]
    days.work()
    days.work(DAY_S)
    assert checker.check_now() == []
    assert "behind" not in heading(days.page("")).removeprefix("No queue is behind.")
    days.queue.push_many([ask.bind() for _ in range(2)])
    assert [(alert.kind, alert.count) for _, alert in checker.check_now()] == [("backlog", 2)]


# Parents and children

BAD_PAGES = set()


@callboard.job(name="shown.page", permanent=ValueError)
def read_page(number: int):
    if number in BAD_PAGES:
        raise ValueError("the page is unreadable")


@callboard.job(name="shown.document", max_attempts=1)
def document(*, undo: bool = False):
    job = callboard.current_job()
    if undo:
        job.compensate("clean up", text.bind(1))
    job.run("pages", callboard.chord([read_page.bind(number) for number in range(3)], text.bind(1)))


@callboard.job(name="shown.folder", max_attempts=1)
async def folder(*, undo: bool = False):
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(callboard.current_job().arun("document", document.bind(undo=undo)))


@callboard.job(name="shown.decide")
def decide():
    choices = {
        "paid": callboard.event("paid"),
        "left": callboard.event("withdrawn"),
        "check": callboard.group([text.bind(1), ask.bind("checked")]),
    }
    return callboard.current_job().wait_first("decision", choices, timeout=3 * DAY_S)[0]


@callboard.job(name="shown.order", max_attempts=1)
def order():
    return callboard.current_job().run("decide", decide.bind())


@callboard.step(max_attempts=3, retry_after=HOUR_S)
def charge():
    read_page(1)


@callboard.job(name="shown.pay", max_attempts=1)
def pay():
    job = callboard.current_job()
    job.compensate("refund", text.bind(1))
    try:
        job.step("voucher", int, "private")
    except ValueError:
        job.step("card", charge)


@callboard.job(name="shown.wordy", max_attempts=1)
def wordy():
    raise ValueError("unreadable " * 30)


@pytest.fixture(autouse=True)
def bad_pages():
    BAD_PAGES.update({1, 2})


def sleepers(days: Shown) -> int:
    return days.board.client.status().sleeping.number


def causes(days: Shown) -> list[str]:
    return re.findall(r'name="cause" value="(\w+)"', days.page("failures"))


@pytest.mark.ci
@pytest.mark.commit("sealed")
def test_a_family_is_linked_both_ways_and_names_all_that_it_waits_for(days: Shown):
    days.queue.push(order.bind(), id="o")
    days.work()
    (child,) = days.queue.children("o")
    (check,) = asyncio.run(days.queue.achildren(child.job_id))
    assert (child.state, check.name, check.done, check.jobs) == ("delayed", "decision/check", 1, 2)
    assert [days.queue.job(one).parent for one in ("o", child.id, child.job_id)] == [None, "o", "o"]
    assert [one.parent for one in days.queue.jobs(name="shown.ask")] == [child.job_id]
    assert sleepers(days) == 3
    message = days.why(child.job_id).sentence
    assert "the event paid, the event withdrawn and its run 'decision/check' (1 of 2 jobs done) for" in message
    assert "is in 3 days; `callboard send o paid` or `callboard send o withdrawn` sends" in message
    assert "`callboard send o checked`" in days.why(check.id).sentence
    page = days.page("job", id=child.job_id)
    assert buttons(page) == ["Send paid", "Send withdrawn"]
    assert all(one in page for one in ('href="/job?id=o"', "in progress: 1 of 2 jobs done"))
    assert "callboard" not in heading(page)
    assert buttons(days.page("workflow", id=child.id)) == buttons(page)
    days.board.give("send", sure="yes", job=child.job_id, event="withdrawn", answer="send")
    assert days.why(child.job_id).code == "waking"
    days.work()
    assert (days.result("o"), sleepers(days)) == ("left", 0)
    assert "left came first" in days.page("job", id=child.job_id)


def test_a_child_without_a_link_is_found_and_an_orphan_names_its_own_id(days: Shown):
    days.queue.push(order.bind(), id="o")
    days.work()
    (child,) = days.queue.children("o")
    days.rig.store.apply_changes([Change([Drop(DATA, f"parent {child.id}")])])
    assert (days.queue.children("o"), days.queue.job(child.job_id).parent) == ([child], "o")
    days.queue.cancel("o")
    assert f"`callboard send {child.id} paid`" in days.why(child.job_id).sentence
    with pytest.raises(callboard.NotFound):
        days.queue.children("nobody")


@pytest.mark.slow("mariadb")
def test_bad_children_are_one_cause_whose_buttons_retry_the_topmost_parents(days: Shown):
    for job_id in "abc":
        days.queue.push(folder.bind(), id=job_id)
        days.work(1)
    middle = days.queue.children("a")[0].job_id
    pages = days.queue.children(middle)[0].id
    assert len(days.queue.failed.list()) == 12
    assert days.queue.job(middle).error.startswith("ValueError: the page is unreadable; ")
    for job_id in ("a", middle, pages, f"{pages}~jobs~2", f"{pages}~shown.text"):
        assert "`callboard failed retry a`" in days.why(job_id).sentence
    for page in (days.page("job", id=f"{pages}~jobs~1"), days.page("workflow", id=pages)):
        assert re.findall(">(Retry[^<]*)</button>", page) == ["Retry parent shown.folder"]
    assert heading(days.page("failures")) == "12 jobs failed permanently, for 1 reason."
    assert "6 more are parent jobs and workflows" in days.page("failures")
    (cause,) = causes(days)
    BAD_PAGES.clear()
    days.board.give("retry-one", cause=cause)
    days.work(1)
    assert "One was tried: it works." in days.page("failures")
    days.board.give("retry-cause", cause=cause, jobs="4", until=str(days.rig.store.store_now_ms()), sure="yes")
    eventually(lambda: "Retry: 2 of 2 done." in days.page("failures"), 30, "the retries")
    days.work()
    assert (days.queue.results("abc", 0), days.queue.failed.list()) == ([None] * 3, ())


@callboard.job(name="shown.call")
def call():
    if not callboard.current_job().receive("answer"):
        raise callboard.PermanentError("refused")


@callboard.job(name="shown.ticket", max_attempts=1)
def ticket():
    callboard.current_job().run("call", call.bind())


def tickets(days: Shown, number: int) -> list[str]:
    """Start parents whose children wait for an answer."""
    ids = [days.queue.push(ticket.bind()) for _ in range(number)]
    days.work()
    return ids


def answer(days: Shown, ids: list[str], *, value: bool) -> None:
    for job_id in ids:
        days.queue.send(job_id, "answer", value)
    days.work()


def counted_everywhere(days: Shown, state: str) -> set[float]:
    """Return the numbers of jobs in a state by the status, the metrics, and the lists of the API and of the page."""
    (queue,) = (one for one in days.board.client.status().queues if one.queue == days.queue.name)
    (gauge,) = (one for one in of_cluster(days.rig.store) if one.name == "callboard_jobs")
    measured = [one.value for one in gauge.samples if one.labels == {"queue": queue.queue, "state": state}]
    on_page = set(re.findall(r'href="/job\?id=([^"]+)"', days.page("jobs", q=f"state:{state}")))
    return {getattr(queue, state), *measured, len(days.queue.jobs(state=state)), len(on_page)}


@pytest.mark.ci
def test_a_child_counts_once_in_each_state(days: Shown):
    good, bad, dropped = tickets(days, 3)
    assert (days.queue.stats().pending_jobs, counted_everywhere(days, "delayed")) == (6, {6})
    assert [one.waits.jobs for one in days.board.client.status().queues if one.delayed] == [0]
    assert "/workflow?id=" not in days.page("workflows")
    answer(days, [good], value=True)
    answer(days, [bad], value=False)
    days.queue.cancel(dropped)
    days.queue.cancel(days.queue.children(dropped)[0].id)
    days.work()
    assert [counted_everywhere(days, state) for state in ("completed", "failed", "cancelled")] == [{2}] * 3
    assert days.queue.stats() == QueueStats(4, 0, 0, 2, 2)
    assert heading(days.page("")).startswith("2 jobs have failed")
    assert heading(days.page("failures")) == "2 jobs failed permanently, for 1 reason."
    assert "/workflow?id=" not in days.page("")
    wrapper = days.queue.children(bad)[0].id
    assert days.queue.job(wrapper).state == "failed"
    for asked in ({"name": "~workflow"}, {"ids": [wrapper]}):
        assert [job.id for job in days.queue.jobs(state="failed", **asked)] == [wrapper]


@pytest.mark.ci
@pytest.mark.slow("mariadb")
def test_commands_on_all_failed_jobs_cover_the_wrappers_and_do_not_count_them(days: Shown):
    answer(days, ids := tickets(days, 3), value=False)
    first = days.queue.failed.list(4)
    rest = days.queue.failed.list(4, before=first[-1].id)
    assert sorted(job.name for job in (*first, *rest)) == ["shown.call"] * 3 + ["shown.ticket"] * 3
    assert (len(first), days.queue.failed.retry_all()) == (4, 6)
    assert {days.queue.job(days.queue.children(job_id)[0].id).state for job_id in ids} == {"waiting"}
    days.work()
    until_ms = days.rig.store.store_now_ms()
    days.work(60)
    answer(days, tickets(days, 1), value=False)
    assert days.board.client.order(ForgetFailed(None, None, until_ms)).count == 6
    assert (days.queue.failed.flush(), days.rig.store.jobs(JobState.FAILED, None, 9)) == (2, ())


@pytest.mark.ci
def test_a_parent_is_a_failure_of_its_own_once_its_child_has_left_the_list(days: Shown):
    days.queue.push(document.bind(), id="d")
    days.work()
    assert "JobFailed" not in days.page("failures")
    BAD_PAGES.clear()
    days.queue.failed.retry(days.queue.children("d")[0].id)
    days.work()
    assert (len(causes(days)), "JobFailed" in days.page("failures")) == (1, True)


def test_nobody_is_advised_to_retry_where_compensations_have_begun(days: Shown):
    days.queue.push(folder.bind(undo=True), id="a")
    days.work()
    days.work(HOUR_S)
    (child,) = days.queue.children("a")
    pages, undo = days.queue.children(child.job_id)[0].id, f"undo.{child.id}.job"
    for path, job_id in (("job", "a"), ("job", child.job_id), ("job", f"{pages}~jobs~1"), ("workflow", pages)):
        message, page = days.why(job_id).sentence, days.page(path, id=job_id)
        assert ("failed retry" in message, f"`callboard job {undo}`" in message) == (False, True)
        assert (">Retry" in page, f'href="/workflow?id={undo}"' in page) == (False, True)
    assert (causes(days), undo in days.page("failures")) == ([], True)


@pytest.mark.ci
def test_the_history_has_caught_failures_attempts_and_compensations(days: Shown):
    days.queue.push(pay.bind(), id="p")
    days.work()
    assert [(one.what, one.name, one.state) for one in days.history("p").entries] == [
        ("undo", "refund", "registered"),
        ("step", "voucher", "caught"),
        ("step", "card", "retrying"),
    ]
    assert days.why("p").sentence.startswith("it waits for attempt 2 of its step 'card', which is due in")
    assert "caught ValueError: invalid literal" in days.page("job", id="p")
    assert "caught ValueError: hidden" in days.board_for("read", seeing=Role.OPERATE).page("job", id="p")
    BAD_PAGES.clear()
    days.work(DAY_S)
    assert "done at attempt 2" in days.page("job", id="p")


def test_why_cuts_an_error_after_a_word(days: Shown):
    days.queue.push(wordy.bind(), id="j")
    days.work()
    assert " unreadable…; `callboard failed retry j`" in days.why("j").sentence


@callboard.job(name="shown.publisher", unique=callboard.Unique("cart:ada", replace=True))
def publisher():
    job = callboard.current_job()
    job.publish(EVIL, {"item": "green tea", "password": "hunter2"})
    job.publish("api_token", "hunter2")
    job.receive("checkout")


@pytest.mark.ci
def test_the_page_shows_published_values_and_the_replacing_job(days):
    days.queue.push(publisher.bind(), id="old")
    days.work()
    days.queue.push(publisher.bind(), id="new")
    assert days.why("old").sentence.endswith("; job new has replaced it")
    texts = ("green tea", "cart:ada", "It was replaced by job", "hunter2", EVIL)
    page, redacted = days.board.page("job", id="old"), days.board_for("read", seeing=Role.OPERATE).page("job", id="old")
    assert [one in page for one in texts] == [True, True, True, False, False]
    assert [one in redacted for one in texts] == [False, False, True, False, False]
