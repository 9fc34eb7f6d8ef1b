"""A program of a user's, for type checkers: what is right passes with `--strict`, and what is wrong is seen.

Each `ignore` stands where a mistake has to be found: without one, the checkers call it needless.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, assert_type

import callboard

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator


@callboard.job
def add(a: int, b: int = 0) -> int:
    return a + b


@callboard.job(queue="emails", max_attempts=5, retry_after=callboard.Backoff(2, factor=2))
async def fetch(url: str) -> bytes:
    callboard.current_job().progress(0.5, "half")
    return await callboard.current_job().astep("get", get, url)


async def get(url: str) -> bytes:
    return url.encode()


class Resize(callboard.Job):
    path: str
    width: int = 800

    queue = "pictures"

    def handle(self) -> None:
        print(self.path, self.width, self.attempts)

    def failed(self, error: Exception) -> None:
        print(error)


@callboard.on_child_start
def open_pool() -> None: ...


@callboard.around_job
def within(job: callboard.JobContext) -> Iterator[None]:
    print(job.headers.get("request"))
    yield


@callboard.around_job
async def within_async(job: callboard.JobContext) -> AsyncIterator[None]:
    yield


@callboard.around_push
def with_request(push: callboard.Push) -> Iterator[None]:
    push.headers["request"] = "8b1f"
    yield


def main() -> None:
    queue = callboard.connect("sqlite:///shop.db")
    assert_type(add(1, b=2), int)
    assert_type(add.push(1, b=2), str)
    assert_type(add.later(60, 1), str)
    assert_type(add.bind(1), callboard.BoundJob[int])
    assert_type(queue.push(add.bind(1), priority=5), str)
    assert_type(queue.push(Resize("cat.png", width=400)), str)
    assert_type(queue.push(callboard.chain(fetch.bind("https://example.org"), add.bind(1))), str)
    assert_type(queue.push_many(add.bind(number) for number in range(3)), list[str])
    assert_type(queue.result(add.push(1), timeout=5), Any)
    assert_type(queue.results([add.push(1)]), list[Any])
    assert_type(queue.job("1").state, str)
    assert_type(queue.push(add.bind(1), unique=callboard.Unique("sum", replace=True), limit={"gpu": 3}), str)
    assert_type(queue.query(queue.post("1", "tea"), "cart", timeout=5), Any)
    add.push("1")  # type: ignore[arg-type]  # pyright: ignore[reportArgumentType]
    add.bind(c=1)  # type: ignore[call-arg]  # pyright: ignore[reportCallIssue]
    Resize(5)  # type: ignore[arg-type]  # pyright: ignore[reportArgumentType]
    callboard.conect("memory://")  # type: ignore[attr-defined]  # pyright: ignore[reportAttributeAccessIssue, reportUnknownMemberType]


async def serve(queue: callboard.Queue) -> None:
    assert_type(await fetch("https://example.org"), bytes)
    assert_type(await fetch.apush("https://example.org"), str)
    assert_type(await queue.apush(fetch.bind("https://example.org")), str)
    result: bytes = await queue.aresult("1", timeout=5)
    print(result)
    callboard.current_job().publish("cart", await queue.aquery("1", "cart"))


@callboard.batched(size=32, wait=0.01)
def score(texts: list[str]) -> list[float]:
    return [1 / len(text) for text in texts]


@callboard.batched
def length(texts: list[str]) -> list[int | Exception]:
    return [len(text) or ValueError("empty") for text in texts]


@callboard.batched(split_on_error=False)
async def store(rows: list[bytes]) -> list[int | Exception]:
    return [len(row) for row in rows]


@callboard.on_child_start(queue="model")
async def batches() -> None:
    assert_type(score("text"), float)
    assert_type(length("text"), int)
    assert_type(await score.acall("text"), float)
    assert_type(await store(b"row"), int)
    assert_type(callboard.current_job().step("score", score, "text"), float)
    score(["text"])  # type: ignore[arg-type]  # pyright: ignore[reportArgumentType]
    await store("row")  # type: ignore[arg-type]  # pyright: ignore[reportArgumentType]


class Export(callboard.Job):
    table: str
    limit: int  # a field, though an option has this name


def tell_support(error: callboard.FailedJobError, **arguments: object) -> None:
    print(error.kind, arguments, callboard.current_job().id)


@callboard.job(on_failure=tell_support)
def refund(order: int) -> None:
    print(order)


def options_of_one_job() -> None:
    Resize("a.png", 400, queue="urgent", max_attempts=3, limit="disk", id="a")
    Export("orders", 10, priority=1)
    Export(table="orders", limit=10)
    Resize("a.png", priority="high")  # type: ignore[arg-type]  # pyright: ignore[reportArgumentType]
    Resize(1, priority=1)  # type: ignore[arg-type]  # pyright: ignore[reportArgumentType]
    Resize("a.png", priorty=1)  # type: ignore[call-arg]  # pyright: ignore[reportCallIssue]
    assert_type(refund.using(queue="urgent").push(1), str)
    refund.using(queue="urgent").push("1")  # type: ignore[arg-type]  # pyright: ignore[reportArgumentType]
    refund.using(priority="high")  # type: ignore[arg-type]  # pyright: ignore[reportArgumentType]


class Count(callboard.Job):
    def handle(self) -> int:
        return 1


class Download(callboard.Job):
    async def handle(self) -> bytes:
        return b""


async def children(job: callboard.JobContext, any_job: callboard.BoundJob, any_instance: callboard.Job) -> None:
    assert_type(job.run("add", add.bind(1), priority=1, parent_close_policy="cancel"), int)
    assert_type(job.run("add", add.using(queue="urgent").bind(1)), int)
    assert_type(job.run("fetch", fetch.bind("https://example.org")), bytes)
    assert_type(job.run("count", Count()), int)
    assert_type(job.run("download", Download()), bytes)
    assert_type(job.run("chain", callboard.chain(add.bind(1), refund.bind(1))), Any)
    assert_type(await job.arun("add", add.bind(1)), int)
    assert_type(await job.arun("download", Download()), bytes)
    job.run("any", any_job)
    job.run("any", any_instance)
    job.compensate("refund", refund.bind(1), max_attempts=10)
    await job.acompensate("resize", Resize("a.png"))
    job.run("add", add)  # type: ignore[call-overload]  # pyright: ignore[reportCallIssue, reportArgumentType]
    job.run("add", add(1))  # type: ignore[call-overload]  # pyright: ignore[reportCallIssue, reportArgumentType]
    job.run("count", Count)  # type: ignore[call-overload]  # pyright: ignore[reportCallIssue, reportArgumentType]
    job.run("add", add.bind(1), priorty=1)  # type: ignore[call-overload]  # pyright: ignore[reportCallIssue]
    job.run("add", add.bind(1), id="a")  # type: ignore[call-overload]  # pyright: ignore[reportCallIssue]
    job.compensate("refund", refund)  # type: ignore[arg-type]  # pyright: ignore[reportArgumentType]
    job.compensate("chain", callboard.chain(add.bind(1)))  # type: ignore[arg-type]  # pyright: ignore[reportArgumentType]
    job.compensate("refund", refund.bind(1), timeout="1")  # type: ignore[arg-type]  # pyright: ignore[reportArgumentType]
