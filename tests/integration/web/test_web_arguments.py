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
from callboard.celery import Celery, Task, chord, shared_task
from callboard.celery.current import apps
from callboard.config.settings import DEFAULT_STORE
from callboard.core.registry import registry

SECRET = "s3cret"  # noqa: S105 - made up


@pytest.fixture
def url(monkeypatch):
    yield from without_nodes(monkeypatch)


@pytest.fixture
def board(url):
    board = Board(url, name="ada", masks=["iban"])
    with testing.as_default(board.client.queue):
        yield board


@pytest.fixture
def app():
    before = apps.current
    yield Celery("masks")
    apps.current = before


def sign_up(user, password):
    del user, password


def pay(self, user, iban):
    if not self.request.retries:
        raise self.retry(args=(user, f"{iban}-2"), countdown=0)


def rotate(user, *secrets):
    del user, secrets


class Login(Task):
    name = "masks.login"

    def run(self, user, token):
        del user, token


def all_pages(board):
    pages = [board.page(path) for path in ("jobs", "jobs.json", "jobs.csv")]
    for job in board.client.queue.jobs():
        board.client.store.cancel(job.id)
        pages += [board.page("job", id=job.id), board.http.get("/job", params={"id": job.id, "edit": "yes"}).text]
    return "".join(pages)


CALLS = {
    "delay": lambda _, task: task.delay("grace", SECRET),
    "bound": lambda app, _: app.task(bind=True)(pay).delay("grace", SECRET),
    "stars": lambda *_: shared_task(rotate).delay("grace", SECRET, SECRET),
    "class": lambda app, _: app.register_task(Login).delay("grace", SECRET),
    "chain": lambda _, task: (task.s("grace", "") | task.s(SECRET)).delay(),
    "chord": lambda _, task: chord([task.s("grace", SECRET)] * 3, task.s(SECRET)).delay(),
    "link": lambda _, task: task.apply_async(("grace", ""), link=task.s(SECRET), link_error=task.si("", SECRET)),
    "starmap": lambda _, task: task.starmap([("grace", SECRET)]).delay(),
    "chunks": lambda _, task: task.chunks([("grace", SECRET)] * 4, 2).delay(),
    "map": lambda app, _: app.task(name="masks.one")(lambda token: token).map([SECRET]).apply_async(shadow="grace"),
    "unknown": lambda app, _: app.send_task("masks.elsewhere", [SECRET], {"user": "grace"}),
}


@pytest.mark.ci
@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
def test_positional_secrets_are_on_no_page(board, app, call):
    call(app, app.task(sign_up))
    assert "/job?id=" not in board.page("jobs", q=f"*{SECRET}*")
    text = all_pages(board)
    assert ("grace" in text, SECRET in text) == (True, False)


@pytest.mark.parametrize("name", ["delay", "chord"])
def test_the_board_needs_neither_the_code_nor_a_node(board, app, monkeypatch, name):
    CALLS[name](app, app.task(sign_up))
    monkeypatch.setattr(type(registry), "find", lambda *_: None)
    text = board.page("jobs.json")
    assert (text.count('["grace", "***"]'), SECRET in text) == (3 if name == "chord" else 1, False)


@pytest.mark.slow
def test_a_node_names_the_parameters_of_a_task_that_was_sent_by_name(tmp_path, app):
    place = Place(tmp_path)
    (tmp_path / "remote.py").write_text(
        "from callboard.celery import Celery\napp = Celery()\n@app.task\ndef enter(user, password): ...\n"
    )
    with place.node(app="remote"), testing.as_default(place.client.queue):
        app.send_task("remote.enter", ["grace", SECRET]).get(30)
        assert '["grace", "***"]' in Board(place.client.url).page("jobs.json")


def test_the_arguments_of_a_retry_are_masked(app):
    with testing.as_default(testing.memory_queue(cron=False)) as queue:
        job_id = app.task(bind=True)(pay).delay("grace", SECRET).id
        testing.drain(queue, delayed=True)
        page = Board(DEFAULT_STORE, masks=["iban"]).page("job", id=job_id)
    assert ("celery:retry" in page, SECRET in page) == (True, False)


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
