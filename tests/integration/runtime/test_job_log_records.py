"""What a real node logs of its jobs' log records and failed attempts, and of its app's queues."""

from __future__ import annotations

import pytest
from clikit import Place

from callboard.core.execution import output

pytestmark = pytest.mark.slow

APP = """
import asyncio, logging, os, sys
import callboard

if os.environ.get("OWN_LOGGING"):
    handlers = [logging.StreamHandler(sys.stdout), logging.FileHandler("own.log")]
    logging.basicConfig(level="DEBUG", format="%(levelname)s %(message)s", handlers=handlers)
log = logging.getLogger("shop")

class CountsFrames(logging.Handler):
    def emit(self, record):
        print(sys._getframe(6).f_code.co_name, self.format(record))

@callboard.job(name="intercepted")
def intercepted():
    log.addHandler(CountsFrames())
    log.error("one\\ntwo")

@callboard.job(name="rows")
def rows():
    print("printed")
    log.debug("detail")
    log.log(35, "odd")
    try:
        int("x")
    except ValueError:
        log.exception("row %d is skipped", 61)
    print("after", file=sys.stderr)

@callboard.job(name="async_rows")
async def async_rows():
    await asyncio.sleep(0)
    rows()

@callboard.job(name="says_id")
def says_id():
    print(callboard.current_job().id)

@callboard.job(name="flood")
def flood():
    print("noise\\n" * 2_000, end="")
    log.error("amid")
    print("noise\\n" * 2_000, end="")

@callboard.job(name="flaky", max_attempts=3, retry_after=0)
def flaky():
    if (attempt := callboard.current_job().attempt) < 3:
        raise ConnectionError(f"away {attempt}")

@callboard.job(name="counts")
def counts(given: list):
    for _ in range(3):
        callboard.current_job().progress(*given)

@callboard.job(name="mail", queue="emails")
def mail():
    pass
"""


@pytest.fixture
def place(tmp_path):
    (tmp_path / "records.py").write_text(APP)
    return Place(tmp_path)


def run(place, name, *flags, arguments=None, **env):
    """Run a job on a new node, and return its id and the node's whole log."""
    with place.node("--queue", "default:1", *flags, app="records", **env) as node:
        job_id = place.client.push_named(name, arguments or {})
        place.client.queue.result(job_id, timeout=60)
    return job_id, node.events


def named(events, name):
    return [event for event in events if event["event"] == name]


@pytest.mark.commit("process")
@pytest.mark.parametrize("executor", ["process", "thread", "asyncio"])
def test_a_record_is_one_event_with_its_level(place, executor):
    job_id, events = run(place, "async_rows" if executor == "asyncio" else "rows", "--executor", executor)
    lines = named(events, "job.output")
    assert [(one["level"], one.get("logger"), one["line"].split("\n")[0], one["job"]) for one in lines] == [
        ("info", None, "printed", job_id),
        ("warning", "shop", "odd", job_id),
        ("error", "shop", "row 61 is skipped", job_id),
        ("info", None, "after", job_id),
    ]
    assert lines[2]["line"].split("\n")[-1].startswith("ValueError: invalid literal")
    stored = [line.text for line in output.read(place.client.store, job_id).lines]
    assert stored == [text for one in lines for text in one["line"].split("\n")]


@pytest.mark.parametrize("executor", ["process", "thread", "asyncio"])
def test_each_line_of_a_backlog_of_short_jobs_names_its_job(place, executor):
    """A job's outcome often overtakes its lines here, and then the node no longer knows the job."""
    with place.node("--queue", "default:4", "--executor", executor, app="records") as node:
        place.client.pause("default")
        job_ids = [place.client.push_named("says_id", {}) for _ in range(1_000)]
        place.client.resume("default")
        place.until("all have run", lambda status: status["queues"][0]["completed"] == len(job_ids))
    lines = {
        one["line"]: (one.get("job"), one.get("name"), one.get("queue")) for one in named(node.events, "job.output")
    }
    assert lines == {job_id: (job_id, "says_id", "default") for job_id in job_ids}


@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_the_apps_own_handlers_and_format_stay(place, method):
    _, events = run(place, "rows", "--start-method", method, OWN_LOGGING="1")
    records = [one for one in events if one.get("logger") == "shop"]
    assert [(one["level"], one["stream"]) for one in records] == [
        (one, "stdout") for one in ("debug", "warning", "error")
    ]
    assert records[0]["line"] == "DEBUG detail"
    assert "\n".join(one["line"] for one in records) in (place.folder / "own.log").read_text()


def test_a_handler_that_counts_frames_finds_the_job(place):
    _, events = run(place, "intercepted")
    assert [(one["level"], one["line"]) for one in named(events, "job.output")] == [("error", "intercepted one\ntwo")]


def test_without_the_patch_a_record_is_lines(place):
    _, events = run(place, "rows", "--disable-patch", "logging")
    assert ("info", "row 61 is skipped") in [(one["level"], one["line"]) for one in named(events, "job.output")]


def test_an_error_amid_dropped_lines_is_kept(place):
    _, events = run(place, "flood")
    assert named(events, "job.output_dropped")
    assert [one["line"] for one in events if one["level"] == "error"] == ["amid"]


@pytest.mark.parametrize("executor", ["process", "thread", "asyncio"])
def test_the_json_log_has_each_failed_attempt(place, executor):
    job_id, events = run(place, "flaky", "--executor", executor)
    retries = named(events, "job.retrying")
    assert [(one["job"], one["attempt"], one["error"], one["retry_after_s"]) for one in retries] == [
        (job_id, 1, "away 1", 0),
        (job_id, 2, "away 2", 0),
    ]
    assert all("in flaky" in one["traceback"] and "duration_s" in one for one in retries)


def test_a_node_names_its_apps_unserved_queues(place):
    with place.node("--queue", "default,other:1", app="records") as first:
        event = first.wait_event("node.app_unserved")
        assert (event["level"], event["queue"], event["names"]) == ("warning", "emails", ["mail"])
        assert "--queue emails" in event["remedy"]
        assert first.wait_event("node.starting")["queues"] == {"default": ["default", "other"]}
        assert "mail" in first.wait_event("node.ready")["names"]
        first.wait_event("heartbeat.session_opened")
        with place.node("--queue", "emails:1", app="records") as second:
            pass
    assert not named(second.events, "node.app_unserved")


def test_progress_as_a_count_is_stored_without_a_fraction(place):
    job_id, _ = run(place, "counts", arguments={"given": [5, 100]})
    assert place.client.queue.job(job_id).progress == (None, "5 of 100")
