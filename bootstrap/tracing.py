"""OpenTelemetry traces and metrics, following its semantic conventions for messaging.

    from callboard import tracing

    tracing.instrument(make_providers)

A push is a span `send QUEUE`, each run of a job a span `process QUEUE`, and each attempt of a step a span within
that. Needs the extra `tracing`.
"""

from __future__ import annotations

import os
import time
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.extras import not_installed
from callboard.config.version import VERSION
from callboard.core.definitions.hooks import around_job, around_push, failures_in, hooks, on_child_stop
from callboard.core.job import set_log_fields

try:
    from opentelemetry import metrics, propagate, trace
    from opentelemetry.trace import Link, SpanKind, Status, StatusCode
except ModuleNotFoundError as missing:  # of the same class: programs catch it to do without tracing
    raise ModuleNotFoundError(
        not_installed("callboard.tracing needs", "opentelemetry-api", "tracing").message, name=missing.name
    ) from None

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterator, Mapping

    from opentelemetry.metrics import Histogram
    from opentelemetry.trace import Span, Tracer

    from callboard.core.context import JobContext
    from callboard.core.definitions.hooks import Push
    from callboard.core.durable.attempt_records import CallDetails

__all__ = ["instrument"]

FLUSH_MS: Final = 4_000
"""Timeout for the flush when a worker process exits. Shorter than the timeout of its stop hooks."""
_BUCKETS_S: Final = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 60.0, 300.0)


class _Instruments:
    """The tracer and histograms, created in each process: providers' threads and connections do not survive a fork.

    Args:
        setup: Creates this process's providers. None if they are created elsewhere.
    """

    def __init__(self, setup: Callable[[], object] | None, *, parent: bool) -> None:
        self._parent = parent
        self._setup = setup
        self._pid = 0

    def _create_once(self) -> None:
        """Create the instruments on first use in this process."""
        if self._pid != os.getpid():
            self._pid = os.getpid()
            if self._setup is not None and isinstance(trace.get_tracer_provider(), trace.ProxyTracerProvider):
                self._setup()
            meter = metrics.get_meter("callboard", VERSION)
            self._tracer: Tracer = trace.get_tracer("callboard", VERSION)
            self._sending: Histogram = meter.create_histogram(
                "messaging.client.operation.duration",
                "s",
                "Duration of pushes",
                explicit_bucket_boundaries_advisory=_BUCKETS_S,
            )
            self._processing: Histogram = meter.create_histogram(
                "messaging.process.duration",
                "s",
                "Duration of runs of jobs",
                explicit_bucket_boundaries_advisory=_BUCKETS_S,
            )

    def send(self, push: Push) -> Iterator[None]:
        """Trace and time a push."""
        self._create_once()
        attributes = _attributes("send", push.queue)
        batch = {"messaging.batch.message_count": push.count} if push.count > 1 else {}  # no series for each size
        with (
            _measured(self._sending, attributes),
            self._tracer.start_as_current_span(
                f"send {push.queue}", kind=SpanKind.PRODUCER, attributes=attributes | batch
            ) as span,
        ):
            span.set_attribute("callboard.job.name", ", ".join(push.names[:10]))
            propagate.inject(push.headers)
            yield
            if push.count == 1:
                span.set_attribute("messaging.message.id", push.ids[0])

    def process(self, job: JobContext) -> Iterator[None]:
        """Trace and time a run of a job."""
        self._create_once()
        attributes = _attributes("process", job.queue)
        sent = propagate.extract(job.headers)
        pushed = trace.get_current_span(sent).get_span_context()
        span = self._tracer.start_span(
            f"process {job.queue}",
            sent if self._parent else None,
            SpanKind.CONSUMER,
            {
                **attributes,
                "messaging.message.id": job.job_id,
                "callboard.job.name": job.name,
                "callboard.job.attempt": job.attempt,
            },
            [Link(pushed)] if pushed.is_valid and not self._parent else [],
        )
        with (
            _measured(self._processing, attributes),
            trace.use_span(span, end_on_exit=True, record_exception=False, set_status_on_exception=False),
        ):
            set_log_fields({"trace_id": trace.format_trace_id(span.get_span_context().trace_id)})
            try:
                yield
            except BaseException as error:
                if failures_in(error):
                    _record_error(span, error)
                raise
            finally:
                set_log_fields({})

    @contextmanager
    def step(self, name: str, attempt: int, details: Callable[[], CallDetails]) -> Generator[None]:
        """Trace an attempt of a step."""
        self._create_once()
        with self._tracer.start_as_current_span(
            f"step {name}",
            attributes={"callboard.step.name": name, "callboard.step.attempt": attempt},
            record_exception=False,
            set_status_on_exception=False,
        ) as span:
            try:
                yield
            except BaseException as error:
                if failures_in(error):
                    _record_error(span, error)
                raise
            finally:
                _describe_call(span, details())


def instrument(setup: Callable[[], object] | None = None, *, parent: bool = False) -> None:
    """Trace this program's pushes and the jobs that its node runs. Call it once, where the jobs are defined.

    Args:
        setup: A function that creates the providers (`trace.set_tracer_provider(...)`). It is called in each process
            before its first push or job, so in worker processes after the fork. It is skipped if a tracer provider is
            already set.
        parent: Make each job part of its push's trace. By default a job starts its own trace, linked to the push: jobs
            that run hours later, or by the thousand, would make traces unreadable.
    """
    instruments = _Instruments(setup, parent=parent)
    around_push(instruments.send)
    around_job(instruments.process)
    hooks.around_step.append(instruments.step)
    on_child_stop(_flush)


def _flush() -> None:
    """Export pending spans and metrics before a worker process exits."""
    for provider in (trace.get_tracer_provider(), metrics.get_meter_provider()):
        flush = getattr(provider, "force_flush", None)  # the API's own providers have none
        if flush is not None:
            flush(FLUSH_MS // 2)


def _attributes(operation: str, queue: str) -> dict[str, Any]:
    return {
        "messaging.system": "callboard",
        "messaging.operation.name": operation,
        "messaging.operation.type": operation,
        "messaging.destination.name": queue,
    }


@contextmanager
def _measured(histogram: Histogram, attributes: Mapping[str, Any]) -> Generator[None]:
    begun_s = time.perf_counter()
    failed = {}
    try:
        yield
    except BaseException as error:
        if failures_in(error):
            failed = {"error.type": type(error).__qualname__}
        raise
    finally:
        histogram.record(time.perf_counter() - begun_s, {**attributes, **failed})


def _describe_call(span: Span, details: CallDetails) -> None:
    """Describe an agent's step. Not as `gen_ai.*`: with the libraries' own spans, tokens would count twice."""
    if details.kind:
        span.update_name(f"{details.kind} {details.label}")
    span.set_attributes(
        {
            f"callboard.step.{name}": value
            for name in ("model", "input_tokens", "output_tokens")
            if (value := getattr(details, name))
        }
    )


def _record_error(span: Span, error: BaseException) -> None:
    span.record_exception(error)
    span.set_attribute("error.type", type(error).__qualname__)
    span.set_status(Status(StatusCode.ERROR, str(error)[:500]))
