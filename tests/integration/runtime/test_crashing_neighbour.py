"""One job keeps killing the process that it shares with others."""

import pytest
from clikit import Place
from kit import eventually

from callboard.core.registry import registry

pytestmark = pytest.mark.slow
WAIT_S = 45  # less than the time after which lost jobs stop taking turns
APP = """
import os, pathlib, signal, time
import callboard


def start(name):
    with open("ledger", "a") as ledger:
        ledger.write(f"{name}\\n")


def wait_for(name):
    while not pathlib.Path(name).exists():
        time.sleep(0.01)


@callboard.job(name="crash", max_attempts=2, retry_after=0)
def crash():
    start("crash")
    os.kill(os.getpid(), signal.SIGKILL)


@callboard.job(name="report")
def report(name):
    start(name)
    wait_for("go")


@callboard.job(name="mail")
def mail():
    start("mail")
    wait_for("go")
"""


@pytest.fixture(autouse=True)
def _no_other_jobs(monkeypatch):
    """`push_named` prefers this process's jobs, and other tests define some with the same names."""
    monkeypatch.setattr(registry, "_jobs", {})


@pytest.mark.parametrize("executor", ["thread", "asyncio"])
def test_its_neighbours_start_twice_and_leave_their_slots_to_others_while_they_wait(tmp_path, executor):
    place, reports = Place(tmp_path), ["a", "b", "c"]
    (tmp_path / "shop.py").write_text(APP)
    (ledger := tmp_path / "ledger").touch()

    def starts(*names):
        return sum(line in names for line in ledger.read_text().split())

    with place.node("--executor", executor, "--queue=default:4"):
        ids = [place.client.push_named("report", {"name": name}) for name in reports]
        eventually(lambda: starts(*reports) == 3, WAIT_S, "the reports run")
        crash = place.client.push_named("crash", {})
        eventually(lambda: starts(*reports) >= 4, WAIT_S, "a report runs again")
        ids += [place.client.push_named("mail", {}) for _ in range(3)]
        eventually(lambda: starts("mail") >= 3, WAIT_S, "the other slots are in use")
        assert starts(*reports) == 4
        (tmp_path / "go").touch()
        for job_id in ids:
            place.client.queue.result(job_id, timeout=WAIT_S)
        eventually(lambda: place.client.queue.job(crash).state == "failed", WAIT_S, "the culprit has failed")
    assert [starts(name) for name in (*reports, "mail")] == [2, 2, 2, 3]
