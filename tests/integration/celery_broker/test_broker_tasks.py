"""Tasks of the package celery on one node, with the newest and the oldest Celery."""

from __future__ import annotations

import socket
import time

import pytest
from brokerkit import WAIT_S, Project, Raised
from kit import eventually

import callboard
from callboard.core import tags


@pytest.fixture(scope="module", params=["broker", pytest.param("broker-oldest", marks=pytest.mark.slow)])
def shop(request, tmp_path_factory):
    with Project(tmp_path_factory.mktemp("shop"), lock=request.param) as project:
        project.configure(accept_content=["json", "msgpack"])
        with project.worker("--node-id", "n1", "--app", "shop") as project.node_process:
            yield project


def test_a_task_is_a_job_with_its_name_id_and_arguments(shop):
    task_id = shop("add.delay(1, y=2)")
    assert shop.outcome(task_id) == 3
    job = shop.wait_state(task_id, "completed")
    assert (job.name, job.queue, job.arguments["args"], job.arguments["kwargs"]) == ("add", "celery", [1], {"y": 2})
    assert job.result is None, "it was not sent again"


def test_the_node_takes_queues_and_concurrency_from_the_app(shop):
    assert shop.ledger.count("ready celery@n1 ['High Priority', 'celery', 'feeds']") == 1
    assert shop("app.control.inspect().stats()")["celery@n1"]["pool"]["max-concurrency"] == 2
    assert shop.node_process.wait_event("node.celery")["priority"] == "low-first, as on Redis"
    assert shop("outcome(add.apply_async([1, 1], queue='High Priority'))") == 2


@pytest.mark.parametrize("options", ["", "compression='gzip'"])
@pytest.mark.parametrize(
    "value", ["2 ** 70", "Decimal('1.10')", "datetime(2030, 1, 2)", "b'\\xff'", "'\\ud800ü'", "'x' * 2_000_000"]
)
def test_values_arrive_as_kombu_encodes_them(shop, value, options):
    assert shop(f"outcome(add.apply_async([[{value}], []], {options})) == [{value}]")


def test_headers_keep_their_types(shop):
    assert shop("outcome(request.apply_async(['day'], headers={'day': date(2030, 1, 2)})) == date(2030, 1, 2)")


def test_only_accepted_content_is_decoded(shop):
    assert shop("outcome(add.apply_async([1, 2], serializer='msgpack'))") == 3
    task_id = shop("add.apply_async([1, 2], serializer='pickle')")
    assert shop.outcome(task_id) == shop.wait_state(task_id, "failed").error_kind == "ContentDisallowed"


def test_exchanges_route_and_lose_nothing(shop):
    task_id = shop("now.apply_async(exchange='news', routing_key='feed.eu')")
    assert shop.wait_state(task_id, "completed").queue == "feeds"
    with pytest.raises(Raised, match="no queue is bound to the exchange 'news'"):
        shop("now.apply_async(exchange='news', routing_key='other')")


def test_retries_are_found_by_the_tasks_id(shop):
    task_id = shop("flaky.delay(2)")
    assert shop.outcome(task_id) == 2
    assert len(shop.queue.jobs(tag=task_id)) == 3
    indexed, _ = tags.read(shop.queue.store, task_id, tags.Mark(), 9)
    assert indexed == [job.id for job in shop.queue.jobs(tag=task_id)], "a large store is searched by the index"


def test_a_tasks_id_leads_to_its_failed_retry(shop):
    task_id = shop("flaky.delay(99)")
    shop.outcome(task_id)
    last = shop.wait_state(shop.queue.jobs(tag=task_id)[0].id, "failed")
    assert f"its task went on as job {last.id}, which is failed" in shop.ok("job", task_id)
    assert "went on" not in shop.ok("job", last.id)
    assert last.id in shop.ok("failed", "show", task_id)
    assert "ready again" in shop.ok("failed", "retry", task_id)


def test_a_tasks_log_is_its_jobs_output(shop):
    task_id = shop("sign_in.delay('ada', 'x')")
    assert "ada signs in" in shop.node_process.wait_event("job.output", job=task_id)["line"]


def test_a_reused_id_runs_again_and_any_text_is_an_id(shop):
    shop("[note.apply_async(['reused'], task_id='my id ~ü' * 40) for _ in 'ab']")
    shop.wait_line("reused", 2)
    assert shop.outcome("my id ~ü" * 40) == "reused"


def test_eta_and_expiry(shop):
    before_s = time.time()
    assert shop("outcome(now.apply_async(countdown=0.3))") >= before_s + 0.29
    naive = shop("now.apply_async(eta=datetime.now(UTC).replace(tzinfo=None) + timedelta(days=7))")
    assert shop.queue.job(naive).due_at.timestamp() == pytest.approx(before_s + 7 * 86_400, abs=600)
    expired = shop("note.apply_async(['expired'], countdown=0.2, expires=0.1)")
    shop.wait_state(expired, "cancelled")
    assert shop.outcome(expired) == "TaskRevokedError"
    assert f"revoked {expired} False True" in shop.ledger
    assert "expired" not in shop.ledger


def test_a_failed_task_is_on_the_failed_list_and_a_retry_completes_its_chord(shop):
    body = shop("chord([read.si('input').set(task_id='reader'), add.si(1, 1)], note.s())()")
    assert shop.outcome(body) == "ChordError"
    with pytest.raises(Raised, match=r"^FileNotFoundError"):
        shop(f"chord([read.si('input').set(countdown=0.1), now.si()], note.s())().get({WAIT_S}, interval={WAIT_S})")
    job = shop.wait_state("reader", "failed")
    assert job.error_kind == "FileNotFoundError"
    assert "broker_app.py" in job.traceback
    shop.release("input")
    shop.queue.failed.retry("reader")
    shop.wait_line("['input', 2]")


def test_errors_are_reported_once_and_expected_ones_are_no_failures(shop):
    task_id = shop("own_timeout.delay()")
    shop.wait_state(task_id, "failed")
    assert shop.outcome(task_id) == "Timeout"
    assert [line for line in shop.ledger if task_id in line] == [f"failure {task_id} Timeout"]
    assert shop.wait_state(shop("expected.delay()"), "completed").result == "KeyError: 'k'"
    assert shop("outcome(rejects.delay())") == "redelivered"


def test_canvas(shop):
    assert shop("outcome((add.s(1, 1) | group(add.s(n) for n in range(30)) | note.s())())") == list(range(2, 32))


@pytest.mark.slow
def test_too_much_data_is_an_error(shop):
    assert shop("outcome(large.delay(8 << 20))") == "EncodeError"
    with pytest.raises(Raised, match="PayloadTooLarge: the message of task 'note'"):
        shop("note.delay('x' * (64 << 20))")


@pytest.mark.slow
def test_large_messages_arrive_pass_through_a_chord_and_can_be_revoked(shop):
    shop("len(text := os.urandom(2 << 20).hex())")
    assert shop("outcome(chord([add.si(text, 'a'), add.si('b', '')], add.s([]))()) == [text + 'a', 'b']")
    task_id = shop("add.apply_async([text, ''], countdown=900)")
    shop(f"app.control.revoke({task_id!r})")
    shop.wait_line(f"revoked {task_id} False False")


def test_an_error_that_celerys_tracer_lets_through_fails_the_task_and_its_chord(shop):
    body = shop("chord([cancelled.si().set(task_id='cancelled'), now.si()], note.s())()")
    assert [shop.outcome("cancelled"), shop.outcome(body)] == ["WorkerLostError", "ChordError"]
    assert "CancelledError" in shop.wait_state("cancelled", "failed").traceback


@pytest.mark.slow
def test_time_limits_and_a_crash(shop):
    ids = shop(
        "[soft.delay(), limited.delay('hard'), early.apply_async(['own'], time_limit=1), deaf.delay(), crash.delay()]"
    )
    assert list(map(shop.outcome, ids)) == ["cleaned up", *["TimeLimitExceeded"] * 3, "WorkerLostError"]
    assert shop.ledger.count("hard") == 1, "autoretry_for does not see a hard limit"


def test_revoke_reaches_waiting_tasks_retries_and_tasks_not_yet_sent(shop):
    waiting, retrying = shop("[note.apply_async(['never'], countdown=900), flaky.delay(1, 900)]")
    shop.wait_state(retrying, "completed")
    shop(
        f"[outcome(now.delay()), app.control.revoke([{waiting!r}, {retrying!r}, 'unsent']), "
        "note.apply_async(['never'], task_id='unsent')]"
    )
    for task_id in (waiting, retrying, "unsent"):
        assert shop.outcome(task_id) == "TaskRevokedError"
        shop.wait_line(f"revoked {task_id} False False")
    assert not shop.queue.jobs(tag=retrying, state="delayed")
    assert "never" not in shop.ledger


def test_revoking_a_group_reports_each_waiting_task_and_keeps_ended_ones(shop):
    shop.outcome(ended := shop("read.delay('missing')"))
    waiting = shop("[now.apply_async(countdown=900) for _ in range(3)]")
    shop(f"app.control.revoke({[ended, *waiting]})")
    assert list(map(shop.outcome, [ended, *waiting])) == ["FileNotFoundError", *["TaskRevokedError"] * 3]
    for task_id in waiting:
        shop.wait_line(f"revoked {task_id} False False")
        assert len(tags.read(shop.queue.store, task_id, tags.Mark(), 9)[0]) == 2


def test_a_revoke_keeps_the_failure_of_a_task_whose_job_has_yet_to_end(shop):
    task_id = shop("fails_later.apply_async(queue='feeds')")
    shop.wait_line("fails_later")

    def jobs():
        return shop.queue.store.records([task_id, *tags.newest_ids(shop.queue.store, [task_id])])

    with callboard.Client(shop.queue.url) as client:
        client.pause("feeds")  # so that the job's `failed` hook waits
        try:
            shop.release("fails_later")
            eventually(lambda: shop.queue.job(task_id).attempts == 1, WAIT_S, "the task has failed")
            shop(f"app.control.revoke({task_id!r})")
        finally:
            client.resume("feeds")
    eventually(lambda: all(job.finished_ms for job in jobs()), WAIT_S, "its jobs have ended")
    assert shop.outcome(task_id) == "KeyError"


def test_a_node_answers_to_the_name_of_its_host(shop):
    name = f"celery@{socket.gethostname()}"
    assert shop(f"app.control.ping([{name!r}])") == [{name: {"ok": "pong"}}]


def test_inspect_and_terminate(shop):
    running, later = shop("[early.delay('inspected'), add.apply_async([1, 2], countdown=900)]")
    shop.wait_line("inspected")
    (active,) = eventually(
        lambda: [one for one in shop("app.control.inspect().active()")["celery@n1"] if one["id"] == running],
        WAIT_S,
        "it is active",
    )
    assert (active["name"], active["args"]) == ("early", ["inspected"])
    assert later in [one["request"]["id"] for one in shop("app.control.inspect().scheduled()")["celery@n1"]]
    assert "slowly [rate_limit=2/s]" in shop("app.control.inspect().registered()")["celery@n1"]
    assert shop("[app.control.ping(), app.control.ping(['celery@n2'])]") == [[{"celery@n1": {"ok": "pong"}}], []]
    shop(f"app.control.revoke({running!r})")
    assert shop(f"app.AsyncResult({running!r}).state") == "PENDING"
    shop(f"app.control.revoke({running!r}, terminate=True)")
    shop.wait_state(running, "cancelled")
    shop.wait_line(f"revoked {running} True False")
    assert shop.outcome(running) == "TaskRevokedError"
    assert shop.ledger.count("inspected") == 1
    with pytest.raises(Raised, match=r"pool_grow is not supported.*callboard scale"):
        shop("app.control.pool_grow()")


@pytest.mark.ci
def test_an_operators_cancel_ends_the_wait_for_a_result(shop):
    first, retrying = shop("[now.apply_async(countdown=900), flaky.delay(1, 900)]")
    shop.wait_state(retrying, "completed")
    shop.queue.cancel(first)
    shop.queue.cancel(shop.queue.jobs(tag=retrying, state="delayed")[0].id)
    assert [shop.outcome(first), shop.outcome(retrying)] == ["TaskRevokedError"] * 2


@pytest.mark.slow
def test_commands_of_both_programs(shop):
    assert shop.outcome(shop.ok("push", "add", "--arg-json", "args=[2, 3]").strip()) == 5
    shop.wait_state(shop.ok("push", "send_email", "--arg", "to=ada", "--queue", "celery").strip(), "completed")
    assert "celery@n1: OK" in shop.python("-m", "celery", "-A", "broker_app", "status").stdout
