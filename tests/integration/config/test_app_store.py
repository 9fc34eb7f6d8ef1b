"""Nodes and commands whose app names a store when it is imported."""

from __future__ import annotations

import pytest
from clikit import Place

import callboard

pytestmark = pytest.mark.slow
ORDERS = "sqlite:///orders.db"
APP = """
import os
import callboard

{}

@callboard.on_node_start
def started():
    open("hooks", "a").write("started\\n")

@callboard.job
def confirm():
    return callboard.connect().url
"""
NAMINGS = {
    "configure": f"callboard.configure({ORDERS!r})",
    "variable": f"os.environ.setdefault('CALLBOARD_STORE', {ORDERS!r})",
}
each_naming = pytest.mark.parametrize("naming", NAMINGS.values(), ids=NAMINGS)


def place_with(folder, code):
    place = Place(folder)
    (folder / "shop.py").write_text(APP.format(code))
    return place


def result_in(url, job_id):
    with callboard.connect(url) as queue:
        return queue.result(job_id, timeout=30)


@each_naming
def test_a_node_and_commands_take_the_apps_store_and_leave_no_other(tmp_path, naming):
    place, url = place_with(tmp_path, naming), f"sqlite:///{tmp_path}/orders.db"
    job_id = place.push("confirm")
    with place.node() as node:
        assert result_in(url, job_id) == url
    assert not [event for event in node.events if event["level"] in {"warning", "error"}]
    assert (tmp_path / "hooks").read_text() == "started\n"
    assert url in place.ok("run", "confirm", "--app", "shop")
    assert url in place.ok("replay", job_id, "--app", "shop")
    assert "orders.db; a round trip" in " ".join(place.ok("doctor", "--app", "shop", COLUMNS="500").split())
    assert not list(tmp_path.glob("callboard.db*"))


def test_a_node_takes_the_apps_store_beside_an_earlier_default_one_which_stays(tmp_path):
    earlier = place_with(tmp_path, "").push("confirm")
    place = place_with(tmp_path, NAMINGS["configure"])
    job_id = place.push("confirm")
    with place.node():
        assert result_in(f"sqlite:///{tmp_path}/orders.db", job_id)
    assert place.ok("jobs").count(earlier) == 1


def test_a_new_default_file_stays_if_the_import_has_pushed_to_it(tmp_path):
    push = "@callboard.job\ndef early(): ...\nearly.using(id='early').push()"
    place = place_with(tmp_path, f"{push}\n{NAMINGS['configure']}")
    place.ok("node", "--app", "shop", "--burst")
    assert "early" in place.ok("jobs")


def test_the_other_variables_that_the_app_sets_come_with_its_store(tmp_path):
    place = place_with(tmp_path, f"{NAMINGS['variable']}\nos.environ['CALLBOARD_NODE_ID'] = 'of-the-app'")
    with place.node() as node:
        assert node.wait_event("node.ready")["node"] == "of-the-app"


@pytest.mark.parametrize("file", ["copy.db", "callboard.db"])
def test_a_store_that_was_named_for_the_node_wins_with_a_warning(tmp_path, file):
    place = place_with(tmp_path, NAMINGS["configure"])
    with place.node("--store", f"sqlite:///{file}") as node:
        assert "orders.db (by callboard.configure)" in node.wait_event("template.warning")["text"]
        assert [event["store"] for event in node.events if event["event"] == "node.starting"] == [f"sqlite:///{file}"]


@pytest.mark.parametrize("command", [("node",), ("push", "confirm")])
@pytest.mark.parametrize(
    ("code", "said"),
    [
        (f"queue = callboard.connect({ORDERS!r})", "orders.db, but names no default store: set CALLBOARD_STORE"),
        ("callboard.configure('memory://')", "memory://"),
    ],
    ids=["connect", "memory"],
)
def test_an_app_whose_store_is_unclear_or_out_of_reach_is_refused(tmp_path, command, code, said):
    done = place_with(tmp_path, code).run(*command, "--app", "shop")
    assert done.code == 2
    assert said in " ".join(done.err.split())
    assert not list(tmp_path.glob("callboard.db*"))


@pytest.mark.parametrize(
    ("code", "env"),
    [
        (f"own, other = callboard.connect(), callboard.connect({ORDERS!r})", {}),
        (f"other = callboard.connect({ORDERS!r})", {"CALLBOARD_STORE": "sqlite:///callboard.db"}),
        ("scratch = callboard.connect('memory://')", {}),
        ("callboard.configure('sqlite:///callboard.db')", {}),
    ],
    ids=["both", "named", "memory", "the default"],
)
def test_an_app_with_a_second_store_runs_on_the_default_one(tmp_path, code, env):
    place, url = place_with(tmp_path, code), f"sqlite:///{tmp_path}/callboard.db"
    with place.node(**env) as node:
        assert result_in(url, place.ok("push", "confirm", "--app", "shop", **env).strip()) == url
    assert [event["event"] for event in node.events].count("node.starting") == 1


def test_an_app_that_connects_elsewhere_keeps_an_existing_default_store_with_a_warning(tmp_path):
    job_id = place_with(tmp_path, "").push("confirm")
    with place_with(tmp_path, f"other = callboard.connect({ORDERS!r})").node() as node:
        assert result_in(f"sqlite:///{tmp_path}/callboard.db", job_id)
        assert "(by callboard.connect)" in node.wait_event("template.warning")["text"]


def test_a_node_takes_the_store_of_a_django_project_that_its_app_sets_up(tmp_path):
    code = (
        "import django, django.conf\n"
        f"django.conf.settings.configure(INSTALLED_APPS=['callboard.django'], CALLBOARD={{'STORE': {ORDERS!r}}})\n"
        "django.setup()"
    )
    place, url = place_with(tmp_path, code), f"sqlite:///{tmp_path}/orders.db"
    job_id = place.push("confirm")
    with place.node():
        assert result_in(url, job_id) == url
    assert not list(tmp_path.glob("callboard.db*"))


@pytest.mark.parametrize(("code", "file"), [("", "callboard.db"), (NAMINGS["variable"], "orders.db")])
def test_a_job_that_a_command_runs_pushes_through_a_queue_from_the_import(tmp_path, code, file):
    job = "queue = callboard.connect()\n@callboard.job\ndef pushes(): queue.push(confirm.bind(), id='next')"
    place = place_with(tmp_path, f"{code}\n{job}")
    place.ok("run", "pushes", "--app", "shop")
    assert [path.name for path in tmp_path.glob("*.db")] == [file]
    assert "next" in place.ok("jobs", "--store", f"sqlite:///{file}")
