"""One request, its push, both attempts of the job, and the job that it pushes: as OpenTelemetry shows them."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from pathlib import Path

import asgikit
import pytest
from clikit import Place
from kit import eventually

import callboard
from callboard.core.definitions.hooks import hooks
from callboard.core.errors import InvalidArgument, QueueFull

APP = Path(__file__).with_name("tracing_app.py")
CALLER = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
"""The header of a request that somebody else's trace comes with."""
WEB = """
import callboard
from asgikit import Http
from opentelemetry import propagate, trace
from starlette.applications import Starlette
from starlette.concurrency import run_in_threadpool
from starlette.responses import PlainTextResponse
from starlette.routing import Route
from tracing_app import make_providers, take_order

callboard.configure("sqlite:///callboard.db")
make_providers()

async def order(request):
    asked = propagate.extract(request.headers)
    with trace.get_tracer("web").start_as_current_span("GET /order", asked, trace.SpanKind.SERVER):
        return PlainTextResponse(await run_in_threadpool(take_order.push, 7))

print(Http(Starlette(routes=[Route("/order", order)])).get("/order", headers={"traceparent": CALLER}).text)
trace.get_tracer_provider().shutdown()
"""


def spans_of(folder):
    """All spans that were written, by their ids."""
    found = [json.loads(line) for line in (folder / "spans").read_text().splitlines()]
    return {span["context"]["span_id"]: span for span in found}


@pytest.mark.slow
@pytest.mark.parametrize("executor", ["process", "thread", "asyncio"])
@pytest.mark.parametrize("one_trace", ["", "1"])
def test_a_request_can_be_followed_to_the_last_job(tmp_path, executor, one_trace):
    place = Place(tmp_path)
    shutil.copy(APP, tmp_path)
    more = {"SPANS": str(tmp_path / "spans"), "ONE_TRACE": one_trace}
    with place.node("--executor", executor, "--queue", "orders:2", app="tracing_app", **more) as node:
        path = {"PYTHONPATH": f"{tmp_path}:{Path(asgikit.__file__).parent}"}
        done = subprocess.run(
            [sys.executable, "-c", f"CALLER = {CALLER!r}\n{WEB}"],
            cwd=tmp_path,
            env=place.env | more | path,
            check=True,
            capture_output=True,
            text=True,
        )
        eventually(lambda: sum(one.completed for one in place.client.store.counts()) == 2, 20.0, "both jobs are done")
        lines = [event for event in node.events if event["event"] == "job.output" and event["line"] == "an order"]
    spans = spans_of(tmp_path)
    by_name = {}
    for span in sorted(spans.values(), key=lambda span: span["start_time"]):
        by_name.setdefault(span["name"], []).append(span)
    (request,), sent, runs = by_name["GET /order"], by_name["send orders"], by_name["process orders"]
    _, trace_id, caller, _ = CALLER.split("-")
    assert (request["context"]["trace_id"], request["parent_id"]) == (f"0x{trace_id}", f"0x{caller}")
    assert [span["attributes"]["callboard.job.name"] for span in runs] == ["take_order", "take_order", "pack"]
    first, second, batch = runs
    assert sent[0]["parent_id"] == request["context"]["span_id"]
    assert sent[0]["attributes"]["messaging.message.id"] == done.stdout.strip()
    assert sent[1]["parent_id"] == second["context"]["span_id"]
    for run, push in ((first, sent[0]), (second, sent[0]), (batch, sent[1])):
        if one_trace:
            assert run["parent_id"] == push["context"]["span_id"]
        else:
            assert [link["context"]["span_id"] for link in run["links"]] == [push["context"]["span_id"]]
            assert run["parent_id"] is None
    assert len({span["context"]["trace_id"] for span in spans.values()}) == (1 if one_trace else 4)
    assert (first["status"]["status_code"], first["attributes"]["error.type"]) == ("ERROR", "ValueError")
    assert second["status"]["status_code"] == "UNSET"
    assert (
        second["attributes"]["messaging.system"],
        second["attributes"]["messaging.destination.name"],
        second["attributes"]["callboard.job.attempt"],
        second["kind"],
    ) == ("callboard", "orders", 2, "SpanKind.CONSUMER")
    assert [f"0x{event['trace_id']}" for event in lines] == [run["context"]["trace_id"] for run in (first, second)]


@pytest.fixture
def queue():
    opened = callboard.connect("memory://push-hooks", max_jobs=5)
    yield opened
    opened.close()
    hooks.around_push.clear()


@callboard.job
def hooked(number: int):
    """It never runs."""


def test_hooks_add_headers_to_each_form_of_a_push_and_see_its_ids(queue):
    seen = []

    @callboard.around_push
    def mark(push):
        assert push.ids == ()
        push.headers["tenant"] = "t1"
        yield
        seen.append(push)

    one = queue.push(hooked.bind(1), headers={"own": "1"})
    many = queue.push_many([hooked.bind(2), hooked.bind(3)], queue="bulk")
    assert [(push.names, push.queue, push.count, push.ids) for push in seen] == [
        (("hooked",), "default", 1, (one,)),
        (("hooked",), "bulk", 2, tuple(many)),
    ]
    assert queue.job(one).headers == {"own": "1", "tenant": "t1"}
    assert queue.job(many[1]).headers == {"tenant": "t1"}


def test_push_error_is_raised_at_the_yield(queue):
    raised = []

    @callboard.around_push
    def look(_push):
        try:
            yield
        except QueueFull as error:
            raised.append(error)
            raise

    with pytest.raises(QueueFull):
        queue.push_many([hooked.bind(number) for number in range(6)])
    assert len(raised) == 1


def test_an_async_hook_is_refused():
    async def later(_push):
        yield

    with pytest.raises(InvalidArgument, match="plain function"):
        callboard.around_push(later)


INSTRUMENTED = """
import callboard
from callboard import testing, tracing
from opentelemetry import metrics, trace
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

reader, spans, provider = InMemoryMetricReader(), InMemorySpanExporter(), TracerProvider()
provider.add_span_processor(SimpleSpanProcessor(spans))
trace.set_tracer_provider(provider)
metrics.set_meter_provider(MeterProvider([reader]))
tracing.instrument()
"""
BATCHES = (
    INSTRUMENTED
    + """
@callboard.job
def greet(): ...

queue = testing.memory_queue()
for size in (1, 2, 3):
    queue.push_many([greet.bind()] * size)
(pushes,) = reader.get_metrics_data().resource_metrics[0].scope_metrics[0].metrics
print([point.count for point in pushes.data.data_points],
      [span.attributes.get("messaging.batch.message_count") for span in spans.get_finished_spans()])
"""
)


@pytest.mark.slow
def test_the_size_of_a_batch_is_in_its_span_and_makes_no_series():
    done = subprocess.run([sys.executable, "-c", BATCHES], capture_output=True, text=True, timeout=100, check=False)
    assert done.stdout == "[3] [None, 2, 3]\n", done.stderr


SNOOZES = (
    INSTRUMENTED
    + """
@callboard.job
def poll(case: int):
    snooze = callboard.Snooze(60)
    raise [snooze, ExceptionGroup("", [snooze]), ExceptionGroup("", [snooze, KeyError()])][case]

queue = testing.memory_queue()
queue.push_many(map(poll.bind, range(3)))
testing.drain(queue)
_, runs = reader.get_metrics_data().resource_metrics[0].scope_metrics[0].metrics
print([(point.attributes.get("error.type"), point.count) for point in runs.data.data_points],
      [span.status.is_ok for span in spans.get_finished_spans()[1:]])
"""
)


@pytest.mark.slow
def test_a_snooze_is_no_error_in_spans_or_metrics_also_in_a_group():
    done = subprocess.run([sys.executable, "-c", SNOOZES], capture_output=True, text=True, timeout=100, check=False)
    assert done.stdout == "[(None, 2), ('ExceptionGroup', 1)] [True, True, False]\n", done.stderr


STEPS = (
    INSTRUMENTED
    + """
def query(replies):
    with trace.get_tracer("app").start_as_current_span("query"):
        return 1 // replies.pop()

@callboard.job
async def pay():
    job = callboard.current_job()
    await job.astep("charge", callboard.step(query, retry_after=0), [1, 0])
    await job.asleep("pause", 60)
    job.step("mail", int)

queue = testing.memory_queue()
queue.push(pay.bind())
testing.drain(queue, delayed=True)
names = {span.context.span_id: span.name for span in spans.get_finished_spans()}
for span in spans.get_finished_spans():
    if span.parent:
        print(names[span.parent.span_id], ">", span.name, span.attributes.get("callboard.step.attempt"),
              span.status.is_ok)
"""
)


@pytest.mark.slow
def test_each_attempt_of_a_step_is_a_span_and_a_replay_adds_none():
    done = subprocess.run([sys.executable, "-c", STEPS], capture_output=True, text=True, timeout=100, check=False)
    assert done.stdout.splitlines() == [
        "step charge > query None False",
        "process default > step charge 1 False",
        "step charge > query None True",
        "process default > step charge 2 True",
        "process default > step mail 1 True",
    ], done.stderr
