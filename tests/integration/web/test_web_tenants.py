"""The board and the command line say which tenant has how many jobs waiting, and whose a job is."""

from __future__ import annotations

import re
from itertools import pairwise

import pytest
from clikit import Place
from numberskit import MadeUp, read
from webkit import Board, without_nodes

from callboard.core.body import encode_body
from callboard.core.kv.values import Change, Move
from callboard.core.lifecycle import Event
from callboard.core.monitoring.changes import DEPLOY, Changed, Changes
from callboard.core.records import NewJob, Outcome, OutcomeKind
from callboard.core.storage.ids import FLOW_NAME
from callboard.core.storage.key_lists import wait_list_of
from callboard.core.storage.key_spec import KeySpec, Tenant, pack_key_spec
from callboard.core.workflows.progress import pack_body
from callboard.web import axis

EVIL = "<script>alert(1)</script>"


@pytest.fixture
def board(monkeypatch):
    for url in without_nodes(monkeypatch):
        yield Board(url, name="ada")


def fill(store):
    """Of globex five wait for their turn and three for the key; of the other tenant, one for its turn."""
    for tenant, jobs in (("globex", 8), (EVIL, 1)):
        key_spec = pack_key_spec(KeySpec("docs", ("ocr",), Tenant(tenant)))
        store.push(
            [NewJob(f"{jobs}-{n}", "read", "docs", encode_body("read", {}, {}), gate=key_spec) for n in range(jobs)]
        )
    about = KeySpec("docs", ("ocr",), Tenant("globex"))
    store.apply_changes(
        [
            Change(
                moves=[
                    Move(
                        f"8-{n}", Event.REQUEUE, leaves=wait_list_of(about, None), list_name=wait_list_of(about, "ocr")
                    )
                    for n in range(3)
                ]
            )
        ]
    )


def test_the_pages_of_work_a_queue_and_a_key_list_the_tenants(board):
    fill(board.client.store)
    both = f"globex their turn in docs (5), ocr (3) 8 {EVIL} their turn in docs 1"
    for page, rows in (
        (board.page("work"), both),
        (board.page("queue", name="docs"), both),
        (board.page("work", key="ocr"), "globex ocr 3"),
    ):
        assert read(page, 'section class="sheet" id="tenants"') == f"Tenant Its jobs wait for Waiting {rows}"
        assert EVIL not in page


def test_the_page_of_a_job_has_its_tenant_and_keys(board):
    fill(board.client.store)
    page = board.page("job", id="8-0")
    assert "Keys ocr Tenant globex" in read(page)
    assert 'href="/work?key=ocr"' in page


def test_commands_agree_with_the_dashboard(tmp_path):
    place = Place(tmp_path)
    with place.client as client:
        fill(client.store)
    assert re.search(r"globex +8 +their turn in docs \(5\), ocr \(3\)", place.ok("key", "list"))
    assert [(one["tenant"], one["waiting"]) for one in place.run("key", "list", "--tenants", "--json").json] == [
        ("globex", 8),
        (EVIL, 1),
    ]
    assert re.search(r"tenant +globex\nkeys +ocr\n", place.ok("job", "8-0"))


def test_the_page_of_a_sleeping_job_has_its_progress(board):
    node = MadeUp(board.client.store, "docs")
    node.push("docs", 1)
    (job,) = node.take("docs", 1)
    node.store.finish(node._session, [Outcome(job.held, OutcomeKind.ASLEEP, 600.0, progress=(0.9, "needs approval"))])
    assert "Progress 90% needs approval" in read(board.page("job", id=job.id))


@pytest.mark.ci
def test_dashboard_does_not_claim_that_all_keep_up_during_a_long_wait(board, monkeypatch):
    monkeypatch.setattr("callboard.reads.status.BEHIND_MS", -1_000)
    MadeUp(board.client.store, "docs").store.push([NewJob("f", FLOW_NAME, "docs", pack_body([]), waits=True)])
    assert read(board.page(), "h1") == "No queue is behind."
    assert re.search(r"docs 1 [\d.]+ m?s .* 1 waits for other steps", read(board.page()))


def test_marks_name_their_changes_and_keep_their_distance(board, monkeypatch):
    MadeUp(board.client.store, "q")  # without a node, the page has no chart
    now_ms = board.client.store.store_now_ms()
    changes = [
        Changed(
            DEPLOY if ago == 9 else "PurgeQueue", "q", "ada", {"version": "7"}, None, 1, at_ms=now_ms - ago * 60_000
        )
        for ago in range(20, 2, -1)
    ]
    monkeypatch.setattr(axis, "read_changes", lambda *_: Changes(now_ms, tuple(changes)))
    marks = re.findall(r'class="mark (\w+)"><title>[^<]*</title><text x="([\d.]+)%"[^>]*>([^<]*)', board.page("nodes"))
    assert {label for _, _, label in marks} - {"q"} == {"deploy 7", "forgot q"}
    assert all(right - left > 7 for left, right in pairwise(sorted(float(x) for _, x, _ in marks)))
