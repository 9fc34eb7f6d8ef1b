"""Jobs as files: all that match, as CSV and JSON, in which users' text stays text."""

from __future__ import annotations

import csv
import io
import json
import re
from datetime import datetime
from zoneinfo import ZoneInfo

import pytest
from webkit import EVIL, Board, body, without_nodes

from callboard.core.codec import SEALED
from callboard.core.records import JobState, NewJob
from callboard.web import export
from callboard.web.access import Role

FORMULA = '=HYPERLINK("http://evil.example","click")'


@pytest.fixture
def board(monkeypatch):
    for url in without_nodes(monkeypatch):
        board = Board(url, "read")
        board.client.store.push(
            [
                *(
                    NewJob(f"j{number:03}", "mail", "emails", body(to=f"u{number}@x"), delay_s=60.0 + number)
                    for number in range(120)
                ),
                NewJob("evil", f"j{EVIL}", "odd", body(to=FORMULA, **{EVIL: 'a\nb,"c"'}), priority=-1),
                NewJob("formula", FORMULA[:30], "odd", body(to="x")),
            ]
        )
        yield board


def rows(board, kind, headers=None, **query):
    answer = board.http.get(f"/jobs.{kind}", params=query, headers=headers)
    assert answer.status_code == 200, answer.text
    assert answer.headers["content-disposition"] == f'attachment; filename="jobs.{kind}"'
    assert answer.headers["content-type"].startswith(export.KINDS[kind])
    text = answer.content.decode("utf-8-sig")
    return list(csv.DictReader(io.StringIO(text, newline=""))) if kind == "csv" else json.loads(answer.text)


@pytest.mark.ci
@pytest.mark.parametrize("kind", export.KINDS)
def test_export_has_all_matches(board, kind):
    assert f"/jobs.{kind}?q=state%3Adelayed" in board.page("jobs", q="state:delayed")
    assert [row["id"] for row in rows(board, kind, q="state:delayed")] == [f"j{number:03}" for number in range(120)]
    assert [row["id"] for row in rows(board, kind, q="to:u11?@x state:delayed")] == []
    assert len(rows(board, kind, q="state:delayed to:u11*")) == 11
    assert rows(board, kind, q="state:failed") == []
    assert board.http.get(f"/jobs.{kind}", params={"q": "state:ready queue:odd"}).status_code == 200


def test_json_has_what_the_job_has(board):
    (job,) = rows(board, "json", q="id:evil")
    assert (job["name"], job["state"], job["priority"], job["tags"]) == (f"j{EVIL}", "ready", -1, [EVIL])
    assert job["arguments"] == {"to": FORMULA, EVIL: 'a\nb,"c"'}
    assert job["pushed_at"].endswith("+00:00")


@pytest.mark.ci
def test_partly_scanned_page_does_not_shorten_the_export(board, monkeypatch):
    monkeypatch.setattr("callboard.web.search.SCAN_S", -1.0)
    monkeypatch.setattr("callboard.web.search.SLICE", 50)
    assert "there are more" in board.page("jobs", q="state:delayed to:u*")
    assert len(rows(board, "json", q="state:delayed to:u*")) == 120


@pytest.mark.parametrize("kind", export.KINDS)
def test_export_explains_values_that_it_cannot_show(board, kind):
    deep = b"\x81\xa1a\x81\xa1x" + b"\x91" * 600 + b"\x00"
    board.client.store.push(
        [
            NewJob("sealed", "j", "worn", SEALED + b"?"),
            NewJob("deep", "j", "worn", deep),
            NewJob("broken", "j", "worn", b"?"),
        ]
    )
    found = {row["id"]: str(row["arguments"]) for row in rows(board, kind, q="queue:worn state:ready")}
    assert "no payload key of this process opens it" in found["sealed"]
    assert "nested more than 500 deep" in found["deep"]
    assert "(unreadable)" in found["broken"]


def test_no_cell_is_a_formula(board):
    found = {row["id"]: row for row in rows(board, "csv", q="queue:odd")}
    assert found["formula"]["name"] == f"'{FORMULA[:30]}"
    assert json.loads(found["evil"]["arguments"])[EVIL] == 'a\nb,"c"'
    assert found["evil"]["priority"] == "-1", "a number is none"
    assert not [
        cell
        for row in found.values()
        for name, cell in row.items()
        if cell.startswith(("=", "+", "-", "@")) and name != "priority"
    ]


def test_no_formula_begins_where_a_spreadsheet_parts_cells_at_semicolons(board):
    """It then overlooks the quotes of all cells but the first."""
    texts = ["a;=1+1;b", 'a;"=1+1";b', "a\n@SUM(1)", " =1+1", "a\t-1", "a; b"]
    board.client.store.push([NewJob(f"t{at}", text, "parted", body(to=text)) for at, text in enumerate(texts)])
    whole = board.http.get("/jobs.csv", params={"q": "queue:parted"}).text
    assert not [cell for cell in re.split(r"[;\t\r\n]", whole) if cell.lstrip(' "').startswith(("=", "+", "-", "@"))]
    found = sorted(rows(board, "csv", q="queue:parted"), key=lambda row: row["id"])
    assert [json.loads(row["arguments"])["to"] for row in found] == texts
    assert [row["name"].replace("'", "") for row in found] == texts


def test_a_spreadsheet_reads_a_person_s_file(board):
    """Its encoding, times in the user's zone, and a row for each job."""
    board.client.store.push([NewJob("long", "Zoë", "wide", body(to="x" * 40_000))])
    assert board.http.get("/jobs.csv").content.startswith(b"\xef\xbb\xbf")
    (plain,) = rows(board, "csv", q="id:long")
    (his,) = rows(board, "csv", {"cookie": "callboard_zone=Asia%2FTokyo"}, q="id:long")
    there = datetime.fromisoformat(plain["pushed_at"]).astimezone(ZoneInfo("Asia/Tokyo"))
    assert (his["name"], his["pushed_at"], his["zone"]) == ("Zoë", f"{there:%Y-%m-%d %H:%M:%S}", "Asia/Tokyo")
    assert (his["finished_at"], len(his["arguments"]) < 32_767) == ("", True)
    assert json.loads(plain["arguments"]) == {"to": "x" * 40_000}, "a program gets all"


@pytest.mark.ci
def test_export_omits_what_the_role_may_not_see(board):
    site = Board(board.client.url, "read", seeing=Role.OPERATE)
    for kind in export.KINDS:
        assert {row["arguments"] for row in rows(site, kind, q="state:delayed")} == {"hidden"}
        assert rows(site, kind, q="state:delayed to:u1*") == []
    board.site._login = lambda _: None
    assert board.http.get("/jobs.csv").status_code == 403


def test_export_skips_jobs_deleted_meanwhile(board, monkeypatch):
    monkeypatch.setattr(export, "_SLICE", 10)
    store, parts = board.client.store, []
    records = type(store).records
    monkeypatch.setattr(type(store), "records", lambda self, ids: parts.append(len(ids)) or records(self, ids[1:]))
    monkeypatch.setattr(type(store), "job", lambda *_: None)
    assert len(rows(board, "json", q="state:delayed")) == 108
    assert parts == [10] * 12
    assert len(store.jobs(JobState.DELAYED, None, 200)) == 120
