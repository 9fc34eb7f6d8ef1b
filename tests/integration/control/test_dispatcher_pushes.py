"""`PushJobs` takes what `push` takes."""

from __future__ import annotations

from contextlib import contextmanager

import pytest
from clikit import Place
from kit import eventually

import callboard
from callboard.core.body import read_body
from callboard.core.definitions.hooks import hooks
from callboard.messages import PushJobs


@callboard.job(queue="greetings", priority=7)
def greet_by_message(name: str):
    return name


@callboard.job(unique=callboard.Unique("reindex", debounce=600))
def reindex_by_message():
    pass


class WaveByMessage(callboard.Job):
    name: str
    unique = "wave:{name}"

    def handle(self):
        pass


@pytest.fixture
def client(tmp_path):
    with Place(tmp_path).client as client:
        yield client


def test_a_node_takes_every_kind_of_job(tmp_path):
    place = Place(tmp_path)
    with place.node("--role", "leader"), place.client as client:
        queue = client.queue
        jobs = [
            greet_by_message.bind("Ada"),
            callboard.chain(greet_by_message.bind("Grace")),
            WaveByMessage("Alan"),
            queue.prepare(greet_by_message.bind("Edsger"), {"id": "later", "delay": 600}),
            reindex_by_message.bind(),
            queue.prepare(reindex_by_message.bind(), {}),
        ]
        (view,) = eventually(client.reachable, 20, "the node has a session")

        function, workflow, instance, record, *debounced = client.dispatcher.ask(PushJobs(jobs)).ids

        assert (queue.job(function).queue, queue.job(function).priority) == ("greetings", 7)
        assert [job.name for job in client.store.jobs(None, None, 20) if job.id.startswith(f"{workflow}~")] == [
            "greet_by_message"
        ]
        assert (record, queue.job(record).state) == ("later", "delayed")
        assert debounced == [queue.push(reindex_by_message.bind())] * 2
        assert client.ask_node(view, PushJobs(WaveByMessage("Alan"))).ids == (instance,)


def test_push_hooks_add_their_headers(client, monkeypatch):
    pushes = []

    @contextmanager
    def trace(push):
        push.headers["trace"] = "17"
        yield
        pushes.append(push)

    monkeypatch.setattr(hooks, "around_push", [trace])
    client.dispatcher.tell(PushJobs(map(greet_by_message.bind, ["Ada", "Alan"])))

    (push,) = pushes
    assert [read_body(job.body).options["headers"] for job in client.store.records(push.ids)] == [{"trace": "17"}] * 2


@pytest.mark.parametrize(
    ("wrong", "remedy"),
    [(greet_by_message, "function.bind"), (WaveByMessage, "push an instance"), ("greet", "str is not a job")],
)
def test_what_is_no_job_is_refused_before_anything_is_written(client, wrong, remedy):
    with pytest.raises(callboard.InvalidArgument, match=remedy):
        client.dispatcher.tell(PushJobs([callboard.chain(greet_by_message.bind("Ada")), wrong]))
    assert client.store.jobs(None, None, 10) == ()


def test_an_error_says_how_many_jobs_were_written_before_it(client):
    with pytest.raises(callboard.QueueError, match="no node") as raised:
        client.dispatcher.ask(PushJobs([callboard.chain(greet_by_message.bind("Ada")), WaveByMessage("Alan")]))
    assert raised.value.__notes__ == ["the first 1 of the message's jobs were pushed, and stay"]
