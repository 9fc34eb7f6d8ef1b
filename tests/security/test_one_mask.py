"""Commands and the dashboard mask the same secrets, wherever a job has them. Programs and --reveal get the values."""

import io
import json
import os
import re
from dataclasses import dataclass
from datetime import datetime
from enum import Enum
from pathlib import Path
from zoneinfo import ZoneInfo

import pydantic
import pytest
from kit import eventually
from webkit import Board

import callboard
from callboard.cli.main import run
from callboard.config.addresses import NODE_STORE
from callboard.config.sources import Config
from callboard.core.definitions.typed_values import from_plain, to_plain
from callboard.runtime.node import Node

HIDDEN = re.compile(r"s3cr3t-\w+")
SHOWN = "Northbank"


def secret(name):
    return f"s3cr3t-{name}"


def data():
    return {
        "bank": SHOWN,
        "iban": secret("iban"),
        "deep": [{"Access-Token": secret("field")}],
        "dsn": f"postgres://ada:{secret('address')}@db/shop",
        "link": f"https://bank.example/?api_key={secret('query')}",
        "text": json.dumps({"passphrase": secret("json")}),
        "body": json.dumps({"credentials": secret("bytes")}).encode(),
        "at": datetime(2030, 1, 1, tzinfo=ZoneInfo("Europe/Oslo")),
    }


@callboard.job(name="masked.fails", max_attempts=1, serial="masked:1")
def fails(given, password, dsn):
    del given, password
    callboard.current_job().progress(0.5, f"reading {dsn}")
    raise ConnectionError(f"{SHOWN}: no answer from {dsn}")


@callboard.job(name="masked.returns")
def returns():
    return data()


@callboard.job(name="masked.durable", serial="masked:1")
def durable():
    job = callboard.current_job()
    job.step("read", data)
    job.publish("account", data())
    job.publish("token", secret("published"))
    job.emit(data())
    job.state.update(data())
    return job.receive("go")


@callboard.job(name="masked.asks")
def asks():
    job = callboard.current_job()
    job.receive("pay", question="Pay?", details=data())


@pytest.fixture(scope="module")
def stored(tmp_path_factory):
    with callboard.connect(f"sqlite:///{tmp_path_factory.mktemp('masked')}/jobs.db") as queue:
        found = {
            "url": queue.url,
            "fails": queue.push(fails.bind(data(), secret("argument"), data()["dsn"]), headers={"cookie": secret("h")}),
            "durable": queue.push(durable.bind()),
            "asks": queue.push(asks.bind()),
            "flow": queue.push(callboard.Workflow("pay").add("one", returns.bind()).add("many", [returns.bind()] * 2)),
        }
        queue.send(found["durable"], "go", data())
        with callboard.Worker(queue, callboard.WorkerConfig(concurrency=1, app=[__name__])):
            queue.results([found["fails"], found["durable"], found["flow"]], 30, return_exceptions=True)
            eventually(queue.approvals, 30, "the question")
        assert queue.job(found["fails"]).arguments["given"] == data() == queue.result(found["durable"], 0)
    return found


@pytest.fixture
def ids(stored, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("CALLBOARD_STORE", stored["url"])
    monkeypatch.setenv("CALLBOARD_WEB_MASKS", "iban")
    yield stored
    os.environ.pop(NODE_STORE, None)  # a command that runs a job has set it for this process


COMMANDS = [
    "job {fails} --traceback",
    "why {fails}",
    "job {durable}",
    "job {asks}",
    "failed show {fails}",
    "failed list",
    "jobs --step read",
    "approvals",
    "stream {durable}",
    "state show masked:1",
    "entity masked:1",
    f"run masked.returns --app {__name__}",
]


@pytest.mark.parametrize("command", COMMANDS)
def test_a_command_masks_secrets_unless_it_is_to_reveal_them(ids, command, capsys, monkeypatch):
    monkeypatch.setenv("COLUMNS", "1000")
    for form in ([], ["--json"]):
        words = [*command.format(**ids).split(), *form]
        assert run(words) == 0
        masked = "".join(capsys.readouterr())
        assert (HIDDEN.findall(masked), SHOWN in masked) == ([], True)
        assert run([*words, "--reveal"]) == 0
        revealed = capsys.readouterr().out
        assert HIDDEN.search(revealed)
        assert "***" not in revealed or command == "job {asks}"  # the record of a step is masked as it is made


def test_the_dashboard_masks_secrets_in_pages_suggestions_and_exports(ids):
    board = Board(ids["url"], masks=["iban"])
    pages = [
        *(board.page("job", id=one) for one in (ids["fails"], ids["durable"], ids["asks"], f"{ids['flow']}~one")),
        board.page("workflow", id=ids["flow"]),
        board.page("workflow", id=ids["flow"], step="many"),
        board.page("jobs", q="name:masked.fails"),
        board.page("jobs", q="step:read"),
        board.page("entity", key="masked:1"),
        *(board.page(f"jobs.{kind}", q="queue:*") for kind in ("csv", "json")),
    ]
    assert [(HIDDEN.findall(page), SHOWN in page) for page in pages] == [([], True)] * len(pages)


@callboard.job(name="masked.copies")
def copies():
    job = callboard.current_job()
    job.progress(0.5, f"{SHOWN} postgres://ada:{secret('progress')}@db")
    eventually(lambda: Path("looked").exists(), 60, "the test has looked")


@callboard.job(name="masked.parent")
def parent():
    callboard.current_job().run("copy", copies.bind())


@pytest.mark.slow
def test_the_progress_of_a_running_job_and_of_a_child_is_masked(tmp_path, capsys, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("CALLBOARD_STORE", f"sqlite:///{tmp_path}/jobs.db")
    monkeypatch.setenv("COLUMNS", "1000")

    def shown(*words):
        assert run(list(words)) == 0, capsys.readouterr().err
        return capsys.readouterr().out

    with callboard.connect() as queue, callboard.Worker(queue, callboard.WorkerConfig(concurrency=1, app=[__name__])):
        job_id = queue.push(parent.bind())
        try:
            eventually(lambda: SHOWN in shown("status"), 30, "the progress")
            for command in (["status"], ["job", job_id]):
                for words in (command, [*command, "--json"]):
                    masked = shown(*words)
                    assert (HIDDEN.findall(masked), SHOWN in masked) == ([], True), words
                    assert HIDDEN.search(shown(*words, "--reveal")), words
            page = Board(queue.url).page("job", id=job_id)
            assert (HIDDEN.findall(page), SHOWN in page) == ([], True)
        finally:
            Path("looked").touch()


class Plan(Enum):
    FREE = "free"


@dataclass
class Account:
    plan: Plan


class Card(pydantic.BaseModel):
    number: int


@pytest.mark.parametrize(
    "convert",
    [
        lambda: to_plain(Account(secret("enum")), Account),
        lambda: from_plain({"plan": secret("enum")}, Account, "Account"),
        lambda: from_plain({"number": secret("model")}, Card, "Card"),
    ],
)
def test_an_error_about_a_type_names_the_field_and_not_its_value(convert):
    with pytest.raises(TypeError, match=r"plan|number") as raised:
        convert()
    assert not HIDDEN.search(str(raised.value))


@pytest.mark.parametrize(
    "words", ["push masked.returns --header {}", "push masked.returns --arg-json n={}", "send a go {}"]
)
@pytest.mark.usefixtures("ids")
def test_a_usage_error_does_not_repeat_a_value(words, capsys):
    assert run(words.format(secret("typed")).split()) == 2
    assert not HIDDEN.search(capsys.readouterr().err)


@pytest.mark.parametrize("style", ["text", "json"])
def test_a_nodes_log_masks_secrets_and_its_followers_get_the_values(style):
    stream, followed, dsn = io.StringIO(), [], data()["dsn"]
    settings = Config({"app": [__name__], "web_masks": ["iban"], "log_format": style}).node_settings()
    log = Node(settings, log_stream=stream).log
    log.follow(followed.append)
    log.emit("worker:q", "job.failed", error=f"{SHOWN}: {dsn}", traceback=f"OSError: {dsn}\n", token=[1, 2])
    log.emit("worker:q", "job.output", line=f"iban={secret('iban')}")
    log.emit("node", "node.warning", text=[{"dsn": dsn, "password": secret("field")}])
    log.close()
    written = stream.getvalue()
    assert (HIDDEN.findall(written), SHOWN in written, written.count("***")) == ([], True, 5)
    assert len(HIDDEN.findall(str(followed))) == 5


@callboard.job(name="masked.reports", max_attempts=1)
def reports():
    job, dsn = callboard.current_job(), data()["dsn"]
    job.progress(0.5, f"{SHOWN} at {dsn}")
    job.step(f"read {dsn}", str)
    job.sleep(f"wait for {dsn}", 60)


@pytest.mark.parametrize("form", [[], ["--json"]])
def test_a_replay_masks_what_it_prints_on_the_way(tmp_path, capsys, monkeypatch, form):
    monkeypatch.setenv(NODE_STORE, "")  # so that it is restored
    monkeypatch.delenv(NODE_STORE)
    with callboard.connect(f"sqlite:///{tmp_path}/jobs.db") as queue:
        words = ["replay", queue.push(reports.bind()), "--store", queue.url, "--app", __name__, *form]
    assert run(words) == 0
    masked = "".join(capsys.readouterr())
    assert (HIDDEN.findall(masked), SHOWN in masked) == ([], True)
    assert run([*words, "--reveal"]) == 0
    assert HIDDEN.search(capsys.readouterr().err)
