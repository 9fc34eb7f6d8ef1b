"""Arguments on the board: positional secrets of tasks, values that JSON lacks, and edits of typed values."""

from __future__ import annotations

import json
import re
from html import unescape

import pydantic
import pytest
from clikit import Place
from webkit import Board, without_nodes

import callboard
from callboard import testing
from callboard.config.settings import DEFAULT_STORE
from callboard.core.body import encode_body
from callboard.core.records import NewJob

SECRET = "s3cret"  # noqa: S105 - made up


@pytest.fixture
def url(monkeypatch):
    yield from without_nodes(monkeypatch)


@pytest.fixture
def board(url):
    board = Board(url, name="ada", masks=["iban"])
    with testing.as_default(board.client.queue):
        yield board


def task(name, *positional):
    """Define a job as a node does for a task."""
    fields = {"job_name": name, "job_positional": positional, "__qualname__": name, "handle": lambda _: None}
    return type("Task", (callboard.Job,), fields)


task("masks.sign_up", "user", "password")
task("masks.rotate", "user", "*secrets")
task("masks.one", "token")


def signature(name, *args, immutable=False):
    return {"task": name, "args": list(args), "kwargs": {}, "options": {}, "immutable": immutable}


def store_task(queue, name, args, kwargs=None, positional=(), **more):
    """Write a task in the form that has the argument `more`."""
    arguments = {"args": args, "kwargs": kwargs or {}, "more": more}
    body = encode_body(name, arguments, {"p": positional} if positional else {})
    queue.store.push([NewJob("task", name, "default", body)])


def all_pages(board):
    pages = [board.page(path) for path in ("jobs", "jobs.json", "jobs.csv")]
    for job in board.client.queue.jobs():
        board.client.store.cancel(job.id)
        pages += [board.page("job", id=job.id), board.http.get("/job", params={"id": job.id, "edit": "yes"}).text]
    return "".join(pages)


SIGN_UP = signature("masks.sign_up")
TASKS = {
    "plain": {"name": "masks.sign_up", "args": ["grace", SECRET]},
    "stars": {"name": "masks.rotate", "args": ["grace", SECRET, SECRET]},
    "in a chain": {"name": "masks.sign_up", "args": [SECRET], "takes": "first", "shadow": "grace"},
    "links": {
        "name": "masks.sign_up",
        "args": ["grace", ""],
        "callbacks": [signature("masks.sign_up", SECRET)],
        "errbacks": [signature("masks.sign_up", "", SECRET, immutable=True)],
    },
    "starmap": {"name": "celery.starmap", "args": [], "kwargs": {"task": SIGN_UP, "it": [["grace", SECRET]]}},
    "map": {
        "name": "celery.map",
        "args": [],
        "kwargs": {"task": signature("masks.one"), "it": [SECRET]},
        "shadow": "grace",
    },
    "unknown": {"name": "masks.elsewhere", "args": [SECRET], "kwargs": {"user": "grace"}},
}


@pytest.mark.parametrize("fields", TASKS.values(), ids=TASKS)
def test_positional_secrets_are_on_no_page(board, fields):
    store_task(board.client.queue, **fields)
    assert "/job?id=" not in board.page("jobs", q=f"*{SECRET}*")
    text = all_pages(board)
    assert ("grace" in text, SECRET in text) == (True, False)


def test_the_board_needs_neither_the_code_nor_a_node(board):
    store_task(board.client.queue, "masks.elsewhere", ["grace", SECRET], positional=["user", "password"])
    assert '["grace", "***"]' in board.page("jobs.json")


@pytest.mark.slow
def test_a_node_names_the_parameters_of_a_task_that_was_sent_by_name(tmp_path):
    place = Place(tmp_path)
    (tmp_path / "remote.py").write_text(
        "import callboard\n"
        "class Enter(callboard.Job):\n"
        "    job_name, job_positional = 'remote.enter', ('user', 'password')\n"
        "    def handle(self): ...\n"
    )
    with place.node(app="remote"):
        store_task(place.client.queue, "remote.enter", ["grace", SECRET])
        assert '["grace", "***"]' in Board(place.client.url).page("jobs.json")


def test_the_stored_arguments_of_a_retry_are_masked():
    class Pay(callboard.Job):
        job_name, job_positional = "masks.pay", ("user", "iban")

        def handle(self):
            self.context.step("celery:retry:2", lambda: {"args": ["grace", SECRET]})

    with testing.as_default(testing.memory_queue(cron=False)) as queue:
        job_id = queue.push(Pay())
        testing.drain(queue)
        page = Board(DEFAULT_STORE, masks=["iban"]).page("job", id=job_id)
    assert ("celery:retry" in page, "grace" in page, SECRET in page) == (True, True, False)


@callboard.job(name="masks.anything")
def anything(*args, **kwargs):
    del args, kwargs


@pytest.mark.ci
def test_bytes_keys_are_shown_and_masked(board):
    anything.push("grace", fields={b"Password": SECRET, b"\xff": float("nan")})
    text = all_pages(board)
    assert ("grace" in text, SECRET in text) == (True, False)
    assert json.loads(board.page("jobs.json"), parse_constant=pytest.fail)


class Patch(pydantic.BaseModel):
    name: str | None = None
    mail_address: str | None = pydantic.Field(None, alias="mailAddress")


class Other(pydantic.BaseModel):
    name: str | None = None


@callboard.job(name="masks.update")
def update(user: int, patches: dict[str, list[Patch]], one: Other | Patch):
    return [user, [patch.model_dump(exclude_unset=True) for patch in (*patches["all"], one)], type(one).__name__]


@pytest.mark.parametrize(
    ("old", "new", "user", "patch"),
    [
        ("1", "2", 2, {"name": "Ada"}),
        ("Ada", "Bob", 1, {"name": "Bob"}),
        ('"Ada"', '"Ada", "mailAddress": null', 1, {"name": "Ada", "mail_address": None}),
    ],
)
def test_an_edit_keeps_types_and_sets_no_other_fields(old, new, user, patch):
    with testing.as_default(testing.memory_queue(cron=False)) as queue:
        job_id = update.push(1, {"all": [Patch(name="Ada")]}, Patch())
        testing.drain(queue)
        board = Board(DEFAULT_STORE)
        form = re.findall(r'(?s)<textarea name="([^"]*)"[^>]*>\n(.*?)<', board.page("job", id=job_id, edit="yes"))
        fields = {name: unescape(text).replace(old, new).replace("\n", "\r\n") for name, text in form}
        new_id = board.give("run-edited", job=job_id, drawn="1", **fields).headers["location"].partition("=")[2]
        testing.drain(queue)
        assert queue.result(new_id, timeout=0) == [user, [patch, {}], "Patch"]
