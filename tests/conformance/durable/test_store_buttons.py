"""Every button of the dashboard does what its page showed, while jobs arrive and a second operator acts."""

# ruff: noqa: FBT003 - the table has expected values, some of them booleans

from __future__ import annotations

import html
import re
from typing import TYPE_CHECKING, Any, NamedTuple

import pasts
import pytest
from numberskit import read
from shownkit import shown_on
from storekit import info
from webkit import answer_to, hidden_fields

import callboard
import callboard.messages
from callboard.core.leader.stored_holds import read_held_names
from callboard.core.limits.stored_admission import read_key_limits
from callboard.core.monitoring.changes import read_changes
from callboard.core.monitoring.versions import Started, record_version
from callboard.core.records import PoolReport, QueueShare
from callboard.core.scheduling.cron_reads import read_schedules
from callboard.web.commands import COMMANDS

if TYPE_CHECKING:
    from collections.abc import Callable

    from shownkit import Shown


BROKEN = {"billing"}


@callboard.job(name="buttons.sync", max_attempts=1)
def sync(number: int = 0):
    if BROKEN:
        raise ConnectionError(f"record {number}: billing is down")


@callboard.job(name="buttons.release")
def release():
    pass


@callboard.job(name="buttons.flaky", max_attempts=2, retry_after=3_600)
def flaky():
    raise TimeoutError


@callboard.job(name="buttons.book")
def book():
    job = callboard.current_job()
    job.compensate("release", release.bind())
    job.step("reserve", int)
    return job.wait_first("visa", {"granted": callboard.event("granted"), "refused": callboard.event("refused")})[0]


@callboard.job(name="buttons.trip")
def trip():
    callboard.current_job().run("book", book.bind(), parent_close_policy="cancel")


@callboard.job(name="buttons.ask")
def ask():
    return callboard.current_job().receive("approved", question="Refund?")


class Shop:
    """A store in use, an operator at the dashboard, and a colleague with a client."""

    def __init__(self, rig_days: Shown) -> None:
        self.days, self.queue, self.store = rig_days, rig_days.queue, rig_days.rig.store
        self.board = rig_days.board = rig_days.board_for("delete", name="ada")
        self.client = self.board.client
        self.arrived: dict[str, str] = {}

    def run(self, job, *ids, **options):
        for job_id in ids:
            self.queue.push(job, id=job_id, **options)
        self.days.work()

    def arrive(self):
        """Let jobs arrive that match each list and button."""
        failed, delayed = (f"new-{len(self.arrived)}-{state}" for state in ("failed", "delayed"))
        self.days.rig.clock.advance(1)
        self.queue.push(sync.bind(), id=delayed, delay=86_400)
        self.queue.push(sync.bind(), id=failed, priority=9)
        if (job := self.days.take()) is not None:  # unless the queue is paused or its node drained
            self.days.finish(self.days.execute(job))
        self.arrived |= {job_id: self.states(job_id) for job_id in (failed, delayed)}
        self.days.rig.clock.advance(1)

    def fail_again(self, job_id):
        self.queue.failed.retry(job_id)
        self.days.work(1)

    def states(self, *ids):
        return " ".join("gone" if (job := self.store.job(one)) is None else job.state.name.lower() for one in ids)

    def page(self, url):
        self.board.site._reads.renew()
        return self.board.http.get(url).text

    def follow(self, answer):
        return self.page(answer.headers["location"]) if answer.status_code == 303 else answer.text

    def press(self, page, label, **inputs):
        """Submit the form that has this button, with its inputs as they are unless given, and the ticked `id`s."""
        forms = re.findall(r"(?s)<form.*?</form>", page)
        form, button = next((one, found) for one in forms if (found := re.search(rf"<button([^>]*)>{label}<", one)))
        fields = hidden_fields(form) | dict(re.findall(r'name="(order)" value="([\w-]+)"', button[1]))
        fields |= re.findall(r'type="radio" name="(\w+)" value="(\w+)" checked', form)
        fields |= {
            name: html.unescape(text) for name, text in re.findall(r'<input name="(\w+)"[^>]*? value="(.*?)"', form)
        }
        self.pressed = fields["order"]
        return self.board.give(**fields | inputs)

    def confirm(self, page, label, **inputs):
        answer = self.press(page, label, **inputs)
        return self.follow(self.board.give(**answer_to(answer.text)) if answer.status_code == 200 else answer)


class Button(NamedTuple):
    """A button, and `state` after it was pressed: `alone`, and `contested` after `colleague` has acted.

    Attributes:
        setup: It may return the page, which else is that of `url`.
        question: A part of its question, if it has one.
    """

    order: str
    setup: Callable[[Shop], Any]
    url: str
    label: str
    state: Callable[[Shop], Any]
    alone: Any
    colleague: Callable[[Shop], Any]
    contested: Any
    question: str = ""
    inputs: dict[str, Any] | None = None


def failed(shop):
    shop.run(sync.bind(1), "a", "b")


def delayed(shop):
    shop.run(sync.bind(), "a", "b", delay=3_600)


def both(shop):
    return shop.states("a", "b")


def again(shop):
    shop.fail_again("a")


def replace_a(shop):
    """Use the id for another job."""
    shop.client.cancel("a")
    shop.store.erase(["a"], shop.store.store_now_ms())
    shop.queue.push(release.bind(), id="a", delay=3_600)


def due(shop):
    return [shop.store.job(one).due_ms <= shop.store.store_now_ms() for one in "ab"]


def counts(shop):
    return shop.store.counts(["q"])[0]


def has_run(shop):
    minute = shop.store.store_now_ms() // 60_000 - 2
    pasts.write(shop.store, [pasts.pools_minute(minute, [("q", "sync", 5, 0.1)])])


def paused_name(shop):
    has_run(shop)
    shop.client.pause(name="sync")


def paused_names(shop):
    return [one.name for one in read_held_names(shop.store)]


def slots(shop):
    return [one.slots for one in shop.store.desired()]


def shared_pool(shop):
    shop.store.open_session(info("n2"), 5.0, (PoolReport("q", (QueueShare("q"), QueueShare("other")), 4, 4),))


def draining(shop):
    return sorted(view.info.node for view in shop.store.sessions() if view.draining)


def deploy(shop):
    shop.days.rig.node("n2", "other")
    record_version(shop.store, Started("boot-of-n1", "n1", "app", "1"), [])
    shop.days.rig.clock.advance(60)
    record_version(shop.store, Started("boot-of-n2", "n2", "app", "2"), [])


def entry(shop, cron="0 3 * * *", *, paused=False):
    scheduler = callboard.Scheduler(shop.queue)
    scheduler.add(release.bind(), cron, "nightly")
    scheduler.sync("shop")
    if paused:
        shop.client.pause_entry("nightly")


def entries(shop):
    return [(row.cron, row.paused) for row in read_schedules(shop.store)]


def stop(shop):
    found = shop.client.stopped_keys().get("api")
    return found and (found.until_ms is None, found.reason)


def stop_for_good(shop):
    shop.client.stop_key("api", reason="theirs")


def limit(shop):
    return read_key_limits(shop.store)[0].limit.running


def tried(shop):
    failed(shop)
    shop.run(sync.bind(1), "c")
    shop.confirm(shop.page("/failures"), "Retry one first")
    BROKEN.clear()
    shop.days.work(1)
    BROKEN.add("billing")


def flow(shop):
    steps = callboard.Workflow("video").add("encode", [sync.bind(), sync.bind()])
    shop.run(steps.add("report", release.bind(), after="encode", always=True), "f")


def edited(shop):
    return [job.arguments["number"] for job in shop.queue.jobs() if job.id.startswith("edited-")]


def answer(shop):
    shop.days.work()
    return shop.queue.result("a", timeout=0)


QUEUE, KEY, JOB = "/queue?name=q", "/work?key=api", "/job?id=a"
FAILED, SEARCH, DELAYED = "/jobs?q=state:failed", "/jobs?q=state:failed+name:buttons.sync", "/jobs?q=state:delayed"
TICKED = {"id": ["a", "b"]}
NIGHTLY, HOURLY = "0 3 * * *", "0 * * * *"
BUTTONS = {
    "retry a job": Button("retry", failed, JOB, "Retry", both, "ready failed", again, "failed failed", "Retry job a?"),
    "retry ticked": Button(
        "retry", failed, FAILED, "Retry", both, "ready ready", again, "failed ready", "Retry", TICKED
    ),
    "retry all": Button("retry", failed, FAILED, "Retry all 2", both, "ready ready", again, "failed ready", "Retry"),
    "retry found": Button("retry", failed, SEARCH, "Retry all 2", both, "ready ready", again, "failed ready", "Retry"),
    "forget a job": Button("forget", failed, JOB, "Forget", both, "gone failed", again, "failed failed", "taken back"),
    "forget ticked": Button(
        "forget", failed, FAILED, "Forget", both, "gone gone", again, "failed gone", "Type", TICKED
    ),
    "forget all": Button("forget", failed, FAILED, "Forget all 2…", both, "gone gone", again, "failed gone", "Type"),
    "forget found": Button("forget", failed, SEARCH, "Forget all 2…", both, "gone gone", again, "failed gone", "Type"),
    "cancel a job": Button(
        "cancel", delayed, JOB, "Cancel", both, "cancelled delayed", replace_a, "delayed delayed", "Cancel the job"
    ),
    "cancel ticked": Button(
        "cancel",
        delayed,
        DELAYED,
        "Cancel",
        both,
        "cancelled cancelled",
        replace_a,
        "delayed cancelled",
        "Type",
        TICKED,
    ),
    "cancel all": Button(
        "cancel", delayed, DELAYED, "Cancel all 2…", both, "cancelled cancelled", replace_a, "delayed cancelled", "Type"
    ),
    "cancel a parent": Button(
        "cancel",
        lambda shop: shop.run(trip.bind(), "a"),
        JOB,
        "Cancel",
        lambda shop: shop.states("a"),
        "cancelled",
        lambda shop: (shop.queue.send("a", "granted"), shop.days.work()),
        "completed",
        "These compensations run: buttons.release.",
    ),
    "run a job now": Button("run-now", delayed, JOB, "Run now", due, [True, False], replace_a, [False, False]),
    "run ticked now": Button(
        "run-now", delayed, DELAYED, "Run now", due, [True, True], replace_a, [False, True], "Limits", TICKED
    ),
    "run all now": Button(
        "restart",
        delayed,
        "/restart?action=reschedule&q=state:delayed",
        "Run 2 jobs now",
        due,
        [True, True],
        replace_a,
        [False, True],
        inputs={"typed": "2"},
    ),
    "retry now": Button(
        "retry-now",
        lambda shop: shop.run(flaky.bind(), "a"),
        JOB,
        "Retry now",
        lambda shop: shop.states("a"),
        "ready",
        lambda shop: (shop.queue.reschedule("a", 0), shop.days.work()),
        "failed",
    ),
    "try one": Button(
        "retry-one",
        failed,
        "/failures",
        "Retry one first",
        both,
        "failed ready",
        lambda shop: shop.queue.failed.forget("a", "b"),
        "gone gone",
    ),
    "retry the rest": Button(
        "retry-cause", tried, "/failures", "Retry the other 2", both, "ready ready", again, "failed ready", "Retry 2"
    ),
    "edit": Button(
        "run-edited",
        failed,
        f"{JOB}&edit=yes",
        "Run as a new job",
        edited,
        [7],
        lambda shop: shop.board.give("run-edited", job="a", drawn="1", **{"argument.number": "8"}),
        [8],
        inputs={"argument.number": "7"},
    ),
    "retry a step": Button(
        "retry-step",
        flow,
        "/workflow?id=f",
        "Retry encode and go on",
        lambda shop: shop.states("f~encode~0", "f~encode~1"),
        "ready ready",
        lambda shop: shop.fail_again("f~encode~0"),
        "failed failed",
        "run again afterwards: report.",
    ),
    "cancel a workflow": Button(
        "cancel-flow",
        lambda shop: shop.run(callboard.Workflow().add("book", book.bind()), "f"),
        "/workflow?id=f",
        "Cancel the rest",
        lambda shop: shop.states("f"),
        "cancelled",
        lambda shop: (shop.queue.send("f", "granted"), shop.days.work()),
        "completed",
        "run: buttons.release.",
    ),
    "send": Button(
        "send",
        lambda shop: shop.run(book.bind(), "a"),
        JOB,
        "Send refused",
        answer,
        "refused",
        lambda shop: shop.queue.send("a", "granted"),
        "granted",
        "The first event wins.",
    ),
    "approve": Button(
        "approve",
        lambda shop: shop.run(ask.bind(), "a"),
        "/approvals",
        "Approve",
        answer,
        True,
        lambda shop: shop.queue.send("a", "approved", value=False),
        False,
        "Refund?",
    ),
    "deny": Button(
        "deny",
        lambda shop: shop.run(ask.bind(), "a"),
        JOB,
        "Deny",
        answer,
        False,
        lambda shop: shop.queue.send("a", "approved", value=True),
        True,
        "Refund?",
    ),
    "purge": Button(
        "purge",
        delayed,
        QUEUE,
        "Purge…",
        both,
        "gone gone",
        lambda shop: shop.client.cancel("a"),
        "cancelled gone",
        "scheduled for later",
    ),
    "pause": Button(
        "pause",
        failed,
        QUEUE,
        "Pause",
        lambda shop: counts(shop).paused,
        True,
        lambda shop: shop.client.pause("q"),
        True,
        "Pause q?",
    ),
    "resume": Button(
        "resume",
        lambda shop: shop.client.pause("q"),
        QUEUE,
        "Resume",
        lambda shop: counts(shop).paused,
        False,
        lambda shop: shop.client.resume("q"),
        False,
    ),
    "pause-name": Button(
        "pause-name",
        has_run,
        "/job-types",
        "Pause",
        paused_names,
        ["sync"],
        lambda shop: shop.client.pause(name="sync"),
        ["sync"],
        "Pause the sync jobs in all queues?",
    ),
    "resume-name": Button(
        "resume-name",
        paused_name,
        "/job-types",
        "Resume",
        paused_names,
        [],
        lambda shop: shop.client.resume(name="sync"),
        [],
        "Let all waiting sync jobs run?",
    ),
    "scale": Button(
        "scale",
        shared_pool,
        QUEUE,
        "Set",
        slots,
        [50],
        lambda shop: shop.client.scale("q", 20),
        [20],
        "It shares its slots with other",
        {"slots": "50"},
    ),
    "clear an override": Button(
        "unscale",
        lambda shop: shop.client.scale("q", 5),
        QUEUE,
        "Clear override",
        slots,
        [],
        lambda shop: shop.client.scale("q", 20),
        [20],
    ),
    "limit a queue": Button(
        "limit",
        failed,
        QUEUE,
        '(?<=may wait">)Set',
        lambda shop: counts(shop).max_depth,
        1_500,
        lambda shop: shop.client.limit("q", max_depth=99),
        99,
        inputs={"max_depth": "1,500"},
    ),
    "drain": Button(
        "drain",
        lambda shop: shop.days.rig.node("n2"),
        "/nodes",
        '(?<=n2" data-confirm>)Drain',
        draining,
        ["n2"],
        lambda shop: shop.client.drain("n1"),
        ["n1"],
        "Stop assigning jobs to n2?",
    ),
    "undrain": Button(
        "undrain",
        lambda shop: shop.client.drain("n1"),
        "/nodes",
        "Give it jobs again",
        draining,
        [],
        lambda shop: shop.client.drain("n1", draining=False),
        [],
    ),
    "drain a deploy": Button(
        "drain-new",
        deploy,
        "/changes",
        "Drain the new nodes…",
        draining,
        ["n2"],
        lambda shop: shop.client.drain("n1"),
        ["n1"],
        "No other node serves other",
    ),
    "undo a change": Button(
        "set-back",
        lambda shop: shop.client.scale("q", 5),
        "/changes",
        "Lift it again…",
        slots,
        [],
        lambda shop: shop.client.scale("q", 20),
        [20],
        "Lift it again?",
    ),
    "run an entry": Button(
        "run",
        entry,
        "/schedule",
        "Run now",
        lambda shop: len(shop.queue.jobs(name="buttons.release")),
        1,
        lambda shop: shop.client.order(callboard.messages.RemoveSchedule("nightly")),
        0,
        "Run nightly now?",
    ),
    "pause an entry": Button(
        "pause-entry",
        entry,
        "/schedule",
        "Pause",
        entries,
        [(NIGHTLY, True)],
        lambda shop: entry(shop, paused=True),
        [(NIGHTLY, True)],
        "Pause nightly?",
    ),
    "resume an entry": Button(
        "resume-entry",
        lambda shop: entry(shop, paused=True),
        "/schedule",
        "Resume",
        entries,
        [(NIGHTLY, False)],
        lambda shop: shop.client.resume_entry("nightly"),
        [(NIGHTLY, False)],
    ),
    "remove an entry": Button(
        "remove",
        entry,
        "/schedule",
        "Remove",
        entries,
        [],
        lambda shop: entry(shop, HOURLY),
        [(HOURLY, False)],
        "Remove nightly?",
    ),
    "stop a key": Button(
        "stop-key",
        failed,
        KEY,
        "Stop api",
        stop,
        (False, "ours"),
        stop_for_good,
        (True, "theirs"),
        inputs={"reason": "ours"},
    ),
    "change only a stop's reason": Button(
        "stop-key",
        lambda shop: shop.client.stop_key("api"),
        KEY,
        "Change the stop",
        stop,
        (True, "ours"),
        stop_for_good,
        (True, "theirs"),
        inputs={"reason": "ours"},
    ),
    "start a key": Button(
        "start-key",
        lambda shop: shop.client.stop_key("api", until=600),
        KEY,
        "Start now",
        stop,
        None,
        stop_for_good,
        (True, "theirs"),
    ),
    "undo a stop": Button(
        "start-key",
        lambda shop: shop.confirm(shop.page(KEY), "Stop api"),
        "",
        "Undo",
        stop,
        None,
        stop_for_good,
        (True, "theirs"),
    ),
    "limit a key": Button(
        "limit-key",
        failed,
        KEY,
        "Set",
        limit,
        5,
        lambda shop: shop.client.limit_key("api", running=9),
        9,
        inputs={"running": "5"},
    ),
}
SAYS_SO = r"Nothing was \w+|skipped|no job to|[Nn]o job has|no cron entry|Purge: 1 job|: 1 of 1 done|No failed job"


@pytest.fixture
def shop(rig, monkeypatch):
    days = shown_on(rig, monkeypatch)
    monkeypatch.setattr("callboard.web.bulk.SOON_S", 60)
    return Shop(days)


def test_the_table_has_every_command():
    assert {one.order for one in BUTTONS.values()} == set(COMMANDS)


@pytest.mark.ci
@pytest.mark.parametrize("contested", [False, True], ids=["alone", "contested"])
@pytest.mark.parametrize("name", BUTTONS)
def test_a_button_does_what_its_page_showed(shop: Shop, name, contested):
    """The colleague acts as late as possible: before the answer to the question, or else before the press."""
    button = BUTTONS[name]
    page = button.setup(shop)
    page = shop.page(button.url) if button.url else page
    shop.arrive()
    if contested and not button.question:
        button.colleague(shop)
    sent = shop.press(page, button.label, **button.inputs or {})
    assert shop.pressed == button.order
    if button.question:
        assert (sent.status_code, button.question in read(sent.text)) == (200, True), read(sent.text)
        shop.arrive()
        if contested:
            button.colleague(shop)
        sent = shop.board.give(**answer_to(sent.text))
    said = read(shop.follow(sent))
    assert {job_id: shop.states(job_id) for job_id in shop.arrived} == shop.arrived
    assert button.state(shop) == (button.contested if contested else button.alone), said
    assert bool(re.search(SAYS_SO, said)) == contested, said
    assert contested or sent.status_code == 303, said


@pytest.mark.ci
@pytest.mark.parametrize(
    "name", [name for name, one in BUTTONS.items() if one.question and one.setup in (failed, delayed)]
)
def test_a_question_leaves_out_what_has_changed_since_the_page(shop: Shop, name):
    button = BUTTONS[name]
    button.setup(shop)
    page = shop.page(button.url)
    shop.arrive()
    button.colleague(shop)
    shop.confirm(page, button.label, **button.inputs or {})
    assert button.state(shop) == button.contested
    assert {job_id: shop.states(job_id) for job_id in shop.arrived} == shop.arrived


@pytest.mark.parametrize(
    ("url", "label"), [(QUEUE, "Set"), (QUEUE, '(?<=may wait">)Set'), (KEY, "Set"), (KEY, "Change the stop")]
)
def test_an_untouched_form_changes_nothing(shop: Shop, url, label):
    shop.client.stop_key("api", until=600, reason="503")
    before = read_changes(shop.store).changes
    assert "Nothing was changed" in shop.confirm(shop.page(url), label)
    assert read_changes(shop.store).changes == before


def test_an_edited_job_is_linked_with_its_copy_and_left_out_of_bulk_retries(shop: Shop):
    failed(shop)
    copy = read(shop.confirm(shop.page(f"{JOB}&edit=yes"), "Run as a new job", **{"argument.number": "7"}))
    assert ("An edited copy of job a" in copy, "It was edited and run as edited-" in read(shop.page(JOB))) == (
        True,
        True,
    )
    assert "that would be done twice" in shop.press(shop.page(JOB), "Retry").text
    shop.queue.failed.retry_all()
    assert both(shop) == "failed ready"


def test_an_outcome_shows_only_on_the_next_page_and_those_of_its_subjects(shop: Shop):
    flow(shop)
    shop.run(callboard.Workflow("audio").add("encode", sync.bind()), "g")
    shop.run(sync.bind(), "a")
    shop.confirm(shop.page("/workflow?id=f"), "Retry encode and go on")
    urls = "/workflow?id=f", "/job?id=f~encode~0", "/workflow?id=g", JOB, FAILED, "/failures", "/approvals"
    assert [url for url in urls if "Retry: 2 of 2 done." in shop.page(url)] == list(urls[:2])
    assert "retried 2 jobs" not in read(shop.page(JOB))
    assert "Job a was forgotten." in shop.confirm(shop.page(JOB), "Forget")


def test_a_drain_names_the_queues_that_it_leaves_without_a_node(shop: Shop):
    assert "No other node serves q:" in shop.press(shop.page("/nodes"), '(?<=n1" data-confirm>)Drain').text


def test_no_button_is_offered_that_cannot_work(shop: Shop):
    shop.run(callboard.Workflow().add("encode", sync.bind()).add("wait", ask.bind()), "f")
    shop.run(book.bind(), "a")
    assert "Rerun from here" in shop.page(JOB)
    assert "granted: no" not in shop.page(JOB)
    for job_id in "fa":
        shop.client.cancel(job_id)
    shop.days.work(1)
    assert "Retry" not in shop.page("/workflow?id=f")
    assert "from here" not in shop.page(JOB)
    shop.client.scale("q", 5)
    shop.days.rig.clock.advance(1)
    shop.client.scale("q", None)
    shop.confirm(shop.page("/changes"), "Set it back[^<]*")
    assert slots(shop) == [5]


def test_a_workflow_with_a_cancelled_step_names_the_remedy(shop: Shop):
    shop.run(callboard.Workflow().add("wait", ask.bind()), "f")
    shop.client.cancel("f~wait")
    shop.days.work(1)
    assert "use: callboard rerun f wait" in shop.page("/workflow?id=f")
    shop.queue.rerun("f", "wait")
    shop.days.work(1)
    assert shop.states("f~wait") == "delayed"
