"""`callboard replay --check`: what it finds, and that it does nothing."""

from __future__ import annotations

import sqlite3
from contextlib import ExitStack, closing

import pytest
from clikit import Place
from kit import eventually
from servers import shared

import callboard
from callboard.config.stores import migrate_store

APP = """
import asyncio, dataclasses, callboard
from callboard import current_job

def did(what):
    with open("ledger.txt", "a") as ledger:
        ledger.write(f"{what}\\n")
    return what

@dataclasses.dataclass
class Receipt:
    cents: int

def charge(number) -> Receipt:
    return Receipt(did(number))

@callboard.job
def plain(text: str):
    did("plain")

@callboard.job
def refund(number: int):
    did("refund")

def wrap():
    current_job().compensate("unwrap", plain.bind("unwrap"))
    current_job().step("paper", did, "paper")

@callboard.job
def release():
    did("release")

@callboard.job(queue="trips")
def book():
    current_job().compensate("release", release.bind())

@callboard.job(strict=True, queue="trips")
def trip():
    job = current_job()
    job.step("wrap", wrap)
    job.run("book", book.bind(), parent_close_policy="cancel")
    job.receive("confirmed")
    job.wait_first("decision", {"yes": callboard.event("yes"), "no": callboard.event("no")})

@callboard.job(queue="trips")
def review():
    current_job().receive("delivered")
    current_job().sleep("a month", 30 * 86_400)

@callboard.job(strict=True, serial="order:{number}")
def order(number: int):
    job = current_job()
    job.compensate("refund", refund.bind(number))
    job.state["cents"] = job.step("charge", charge, number).cents
    job.emit("charged")
    job.publish("status", "charged")
    job.sleep("moment", 0)
    job.receive("go")
    did("outside steps")

@callboard.job
async def fan():
    job = current_job()
    await job.astep("mail", did, "subject")
    await job.arun("first", plain.bind("child"))

    async def branch(wait):
        await wait
        did("outside steps")

    await asyncio.gather(branch(job.areceive("go")), branch(job.atake("message")))

@callboard.job(queue="timers")
async def timer():
    await current_job().astep("pause", callboard.Client().pause, "timers")
    await current_job().asleep("nap", 2)
    did("outside steps")

@callboard.job(max_attempts=2, retry_after=3600)
def retrying():
    current_job().step("fetch", did, "fetch")
    current_job().compensate("unfetch", plain.bind("unfetch"))
    raise ConnectionError(did("outside steps"))

def push_all():
    queue = callboard.connect()
    for number in range(4):
        queue.push(order.bind(number), id=f"order-{number}")
    for function in (fan, retrying, timer, trip, review):
        queue.push(function.bind(), id=function.__name__)
    queue.send("trip", "confirmed")
    queue.send("review", "delivered")
    queue.push(plain.bind("later"), id="later", delay=3600)
    queue.push(callboard.chain(callboard.event("go"), plain.bind("last")), id="flow")

@callboard.job
def start():
    push_all()
"""
ORDERS = [f"order-{number}" for number in range(4)]


def stored(place):
    if not place.env["CALLBOARD_STORE"].startswith("sqlite"):
        return [place.run("job", job_id, "--json").json["steps"] for job_id in ("order-1", "fan")]
    with closing(sqlite3.connect(place.folder / "callboard.db")) as db:
        return list(db.iterdump())


@pytest.fixture(params=["sqlite", "postgresql", "mariadb", "redis"])
def place(request, tmp_path):
    """Jobs that an old version has left, some of whose waits have ended since."""
    made = Place(tmp_path)
    (tmp_path / "shop.py").write_text(APP)
    with ExitStack() as stack:
        url = f"sqlite:///{tmp_path}/callboard.db"
        if request.param != "sqlite":
            url = stack.enter_context(
                shared.redis_database() if request.param == "redis" else shared.database(request.param, migrate_store)
            )
        made.env["CALLBOARD_STORE"] = url
        queue = stack.enter_context(callboard.connect(url))
        waits = dict.fromkeys(ORDERS, "go") | {"fan": "message", "retrying": "fetch"}
        waits |= {"trip": "decision", "review": "a month"}
        with made.node("--queue", "default=1,timers=1,trips=1:2", app="shop"):
            queue.result(made.ok("push", "start", "--app", "shop").strip(), 60)
            eventually(
                lambda: all(
                    name in queue.steps(job_id) and queue.job(job_id).state in ("delayed", "waiting")
                    for job_id, name in waits.items()
                ),
                60,
                "they sleep",
            )
            eventually(
                lambda: "nap" in queue.steps("timer") and queue.job("timer").state in ("ready", "completed"),
                60,
                "the timer is due",
            )
        for job_id in ("order-1", "fan"):
            queue.send(job_id, "go")
        queue.post("fan", "a message")
        before = stored(made), (tmp_path / "ledger.txt").read_text()
        yield made
        assert (stored(made), (tmp_path / "ledger.txt").read_text()) == before


def check(place, *flags, old="", new=""):
    assert old in APP
    app = f"shop_{len(list(place.folder.glob('shop*.py')))}"
    (place.folder / f"{app}.py").write_text(APP.replace(old, new))
    return place.run("replay", "--check", "--app", app, *flags)


@pytest.mark.slow("postgresql", "mariadb", "redis")
def test_check_passes_the_same_code_and_groups_what_new_code_breaks(place):
    same = check(place, "--all", "--strict", "--queue", "default")
    assert (same.code, same.out) == (0, "8 jobs, 6 replayed: none would fail\n"), same
    broken = check(place, "--all", old="    cents: int", new="    cents: int\n    currency: str")
    title, cause, ids, total = broken.out.splitlines()
    assert (broken.code, title, "currency" in cause) == (1, "order: 4 jobs would fail", True)
    assert (ids.endswith(" and 1 more"), total.endswith(": 4 would fail")) == (True, True)


@pytest.mark.slow
@pytest.mark.parametrize("place", ["sqlite"], indirect=True)
def test_each_kind_of_change_has_its_verdict(place):
    for old, new, code, verdict, text, ids in (
        ('job.emit("charged")', '{}["x" * number]', 1, "fails", "KeyError", ORDERS),
        ('"moment"', '"charge"', 1, "fails", "'charge'", ORDERS),
        ("def fan()", "def spread()", 1, "unrunnable", "no such job", ["fan"]),
        ("def retrying()", "def retrying(url)", 1, "unrunnable", "url", ["retrying"]),
        ('"subject"', '"mended subject"', 0, "warns", "arguments_changed", ["fan"]),
        ('job.sleep("moment", 0)', "pass", 0, "unreached", "the sleep 'moment'", ORDERS),
        ('"refund", ', '"undo", ', 0, "unreached", "stays registered", ORDERS),
        ('event("no")', 'event("never")', 1, "hangs", "'never', which does not wake it", ["trip"]),
        ('receive("delivered")', 'receive("arrived")', 1, "hangs", "has passed the event 'delivered'", ["review"]),
        ('job.wait_first("decision", ', "(", 1, "hangs", "no longer waits for", ["trip"]),
        ('event("no")', 'event("no"), "new": callboard.event("new")', 0, "warns", "does not wake it", ["trip"]),
        ('atake("message")', 'atake("mail 2")', 0, "partial", "the take 'message'", ["fan"]),
        ("def release()", "def release(why)", 1, "not_undone", "it now takes why", ["trip"]),
        ("\ndef refund(", "(name='repay')\ndef refund(", 1, "not_undone", "refund can't run: this app has no", ORDERS),
        ('step("wrap", wrap)', 'run("wrap", book.bind())', 1, "fails", "the step 'wrap'", ["trip"]),
        ('step("charge"', 'step("debit"', 0, "partial", "begin 'debit'", ORDERS),
        ('"mail"', '"letter"', 0, "partial", "begin 'letter'", ["fan"]),
        ('"first"', '"second"', 0, "partial", "begin 'second'", ["fan"]),
        ('job.receive("go")', 'job.sleep("none", 0)', 0, "partial", "begin 'none'", ORDERS),
        (
            "3600)\ndef retrying():",
            "1, timeout=0.2)\ndef retrying():\n    while True: abs(1)",
            1,
            "fails",
            "Timeout",
            ["retrying"],
        ),
    ):
        done = check(place, "--all", "--json", old=old, new=new)
        found = [(one["verdict"], text in one["message"], sorted(one["ids"])) for one in done.json["causes"]]
        assert (done.code, found) == (code, [(verdict, True, ids)]), done
    assert check(place, "fan", old='"moment"', new='"charge"').out == "1 job, 1 replayed: none would fail\n"
    assert "nothing was checked" in check(place, "--all", "--name", "typo").out
    assert "no job has the id" in check(place, "typo").err
    assert check(place, "--all", "--state", "completed").code == 0
    place.env["CALLBOARD_PAYLOAD_KEY"] = "a key that those jobs never had!"
    assert check(place, "fan", "--json").json["causes"][0]["verdict"] == "unreadable"


@pytest.mark.parametrize("place", ["sqlite"], indirect=True)
@pytest.mark.slow
def test_strict_check_fails_for_each_stored_name_that_is_neither_reached_nor_accepted(place):
    def outcome(*flags, job_id="order-0", **change):
        done = check(place, job_id, "--json", *flags, **change)
        return done.code, [(one["verdict"], one["names"]) for one in done.json["causes"]]

    assert outcome("--strict", job_id="trip") == (0, [])
    removed = {"old": 'job.sleep("moment", 0)', "new": "pass"}
    assert outcome("--strict", **removed) == (1, [("unreached", ["moment"])])
    assert outcome("--strict", "--accept", "mom*", **removed) == (0, [])
    renamed = {"old": 'step("charge"', "new": 'step("debit"'}
    assert outcome("--strict", "--accept", "go", **renamed) == (1, [("partial", ["charge", "moment"])])
    assert "not reached: 'charge', 'moment', 'go'; " in check(place, "order-0", "--strict", **renamed).out
    assert outcome("--accept", "go", old='job.receive("go")', new='job.receive("on")') == (1, [("hangs", [])])
    assert outcome("--strict", "--accept", "go", old='job.receive("go")', new="return") == (0, [])
    assert outcome(job_id="order-1", old='job.receive("go")', new="return") == (0, [("warns", ["go"])])


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        ("x --strict", "go with --check"),
        ("x --accept y", "go with --check"),
        ("--all", "--all needs --check"),
        ("--check", "or --all"),
        ("x --check --pdb", "--check"),
        ("x --name y", "goes with --all"),
    ],
)
def test_unclear_commands_are_refused(tmp_path, flags, message):
    done = Place(tmp_path).run("replay", "--app", "shop", *flags.split())
    assert (done.code, message in done.err) == (2, True)
