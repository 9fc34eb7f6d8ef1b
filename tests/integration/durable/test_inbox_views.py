"""An inbox in the command line, the dashboard and the HTTP API."""
# ruff: noqa: F811 - fixtures are imported

from __future__ import annotations

import json

import pytest
from apikit import api_key, bearer, http, make_api, queue  # noqa: F401 - fixtures
from click.testing import CliRunner
from webkit import EVIL, Board, without_nodes

import callboard
from callboard import testing
from callboard.cli.main import cli
from callboard.web.access import Role


@callboard.job(name="inbox_views.cart", serial="cart")
def cart():
    return callboard.current_job().take("item")


@pytest.fixture
def url(monkeypatch):
    yield from without_nodes(monkeypatch)


def test_commands_post_show_and_forget_messages(queue, monkeypatch):
    for module in ("send", "job", "state"):
        monkeypatch.setattr(f"callboard.cli.{module}.client_of", lambda _: callboard.Client())

    def run(*arguments):
        return CliRunner().invoke(cli, list(arguments), catch_exceptions=False).stdout

    reader = queue.post(cart.bind(), "tea")
    for _ in range(2):
        assert json.loads(run("post", reader, '{"add": 2}', "--id", "once", "--json")) == {"id": reader}
    assert '2 messages are in its inbox\n          "tea"' in run("job", reader)
    assert json.loads(run("job", reader, "--json"))["inbox"]["messages"] == ["tea", {"add": 2}]
    run("state", "forget", "cart", "--yes")
    assert "in its inbox" not in run("job", reader)


@pytest.mark.ci
def test_job_page_shows_left_over_messages_masked_and_escaped(url):
    own = callboard.connect(url)
    job_id = own.post(own.push(cart.bind()), {"add": "oolong", "password": "hunter2", "text": EVIL})
    own.cancel(job_id)
    page, blind = (Board(url, role, seeing=Role.OPERATE).page("job", id=job_id) for role in ("operate", "read"))
    assert all("1 message is left over" in text for text in (page, blind))
    assert ["oolong" in page, "oolong" in blind, "hunter2" in page, EVIL in page] == [True, False, False, False]


def test_api_posts_once_for_a_key_and_counts_what_is_left(http, queue):
    path, headers = f"/v1/jobs/{queue.push(cart.bind(), id='c')}", bearer(jobs=["*"])

    def post(key):
        return http.post(f"{path}/messages", json=key, headers=headers | {"Idempotency-Key": key}).status_code

    testing.drain(queue)
    assert http.get(path, headers=headers).json()["waits_for"] == [{"for": "message", "name": "item", "until": None}]
    assert list(map(post, "aab")) == [200, 200, 200]
    testing.drain(queue)
    assert (list(map(post, "bc")), http.get(path, headers=headers).json()["messages"]) == ([200, 410], 1)
