"""The jobs of `test_copy_command.py`. Each appends its effects to effects.txt."""

from __future__ import annotations

import threading
from pathlib import Path

import callboard
from callboard import Workflow, current_job, event, result


def effect(name: str) -> None:
    with Path("effects.txt").open("a") as file:
        file.write(f"{name}\n")


def once(name: str) -> None:
    current_job().step(name, effect, name)


@callboard.job
def plain(name: str, given: object = None) -> object:
    effect(name)
    return given or name


@callboard.job(cron="0 3 29 2 *")
def rarely() -> None:
    effect("cron")


@callboard.job(max_attempts=1)
def broken() -> None:
    Path("moved").stat()
    effect("retried")


@callboard.job
def killed() -> None:
    once("killed before")
    if not Path("moved").exists():
        Path("running").touch()
        threading.Event().wait()
    once("killed after")


@callboard.job
def sleeper() -> None:
    once("sleeper before")
    current_job().step("pause", callboard.Client().pause, "timers")  # so that it wakes only on the last store
    current_job().sleep("nap", 3)
    once("sleeper after")


@callboard.job
def streamer() -> int:
    job = current_job()
    large = job.step("large", bytes, 700_000)
    job.step("first", job.emit, "first")
    job.emit(job.receive("go"))
    job.emit(job.receive("early"))
    return len(large)


@callboard.job(max_attempts=1)
def saga(name: str) -> None:
    current_job().compensate("undo", plain.bind(f"undo {name}"))
    current_job().receive("go")
    raise callboard.PermanentError("refused")


@callboard.job
async def child() -> object:
    await current_job().astep("before", effect, "child")
    return await current_job().areceive("go")


@callboard.job
def parent() -> object:
    return current_job().run("child", child.bind())


@callboard.job(serial="account")
def deposit(cents: int) -> int:
    job = current_job()
    job.state["balance"] = job.state.get("balance", 0) + cents
    if cents == 20:
        once("deposit")
        job.receive("go")
    return job.state["balance"]


@callboard.job
def cart() -> list[object]:
    job = current_job()
    job.publish("first", first := job.take("first"))
    return [first, *job.take_many("rest", 2)]


@callboard.job(serial="plan")
def subscription() -> None:
    once(f"plan {(plan := current_job().take('change'))}")
    if plan != "stop":
        current_job().continue_as_new()


NEWEST = callboard.Unique("newest", replace=True, shared=True)


def push_before_node() -> None:
    queue = callboard.connect()
    for function in (broken, killed, streamer, parent, cart):
        queue.push(function.bind(), id=function.__name__, tags=["moving"])
    queue.push(sleeper.bind(), id="sleeper", queue="timers")
    queue.send("streamer", "early", "early")
    for name in ("failing", "cancelled"):
        queue.push(saga.bind(name), id=name)
    for cents in (1, 20, 300):
        queue.push(deposit.bind(cents), id=f"deposit-{cents}")
    flow = Workflow("flow").add("parts", [plain.bind("part 0"), plain.bind("part 1")]).add("go", event("go"))
    queue.push(flow.add("sum", plain.bind("sum", given=result("parts")), after="go"), id="flow")
    callboard.Client().limit_key("daily", rate=10, per=86_400)
    for number in range(2):
        queue.push(plain.bind(f"rated {number}"), id=f"rated-{number}", limit={"daily": 6})
    for item in ("tea", "milk"):
        queue.post("cart", item, id=item)
    queue.post(subscription.bind(), "silver")
    queue.push(cart.bind(), id="replaced", unique=NEWEST)


def push_after_node() -> None:
    queue = callboard.connect()
    queue.cancel("cancelled")  # only the last store's leader sees this
    queue.push_many([plain.bind(f"ordered {number}") for number in range(1, 30)], queue="ordered")
    queue.push(plain.bind("ordered 0"), queue="ordered", priority=5, unique="first")
    queue.push(plain.bind("expired"), id="expired", expires=0.01)
    queue.push(plain.bind("debounced"), unique=callboard.Unique("debounced", debounce=1))
    for plan in ("gold", "stop"):
        queue.post(subscription.bind(), plan)


def push_after_tour() -> None:
    queue = callboard.connect()
    for item in ("milk", "cake"):  # the first is a repeat
        queue.post("cart", item, id=item)
    queue.push(plain.bind("newest"), unique=NEWEST)
