"""Cron entries and limits belong to their job, by one rule."""

from __future__ import annotations

import pytest
from declaredkit import spec, start

from callboard.backends.store.memory.store import MemoryStore
from callboard.core.records import KeyLimit
from callboard.pushes.cron_entries import rows_of

DJANGO = "callboard.django.node"
REPLACED = {
    "a release": ("shop", "shop:report", "shop", "shop:report", "default"),
    "a new version": ("shop", "shop:report@1", "store", "store:report@2", "default"),
    "a further module": ("shop", "shop:report", "shop mail", "shop:report", "default"),
    "a renamed module": ("shop", "shop:report", "store", "store:report", "default"),
    "a renamed job": ("shop", "shop:report", "shop", "shop:summary", "default"),
    "a renamed job and a further module": ("shop", "shop:report", "shop mail", "shop:summary", "default"),
    "the same in a package": ("shop", "shop.jobs:report", "shop mail", "shop.jobs:summary", "default"),
    "another queue and a further module": ("shop", "shop:report", "shop mail", "shop:report", "reports"),
    "a renamed Django app": (DJANGO, "shop.tasks:report", DJANGO, "store.tasks:summary", "default"),
}
KEPT = {
    "another app": ("shop", "shop:report", "blog", "blog:digest", "default"),
    "a namesake in another queue": ("shop", "shop:report", "blog", "blog:report", "blog"),
    "a common module": ("shop mail", "shop:report", "blog mail", "blog:digest", "default"),
    "inner modules of one name": ("shop", "tasks:report", "blog", "tasks:digest", "default"),
    "apps of one name, with own queues": ("jobs", "jobs:report", "jobs", "jobs:digest", "blog"),
    "two Django projects": (DJANGO, "shop:report", f"{DJANGO} blog", "blog:digest", "default"),
    "two scripts": ("a.py mail", "__callboard_main__:report", "b.py mail", "__callboard_main__:digest", "default"),
}


@pytest.fixture
def store():
    store = MemoryStore()
    yield store
    store.close()


def declaring(path, period, queue="default"):
    return spec(path, queue=queue, cron=f"@{period}", limits={period: KeyLimit(2)})


def periods(store):
    of_entries = {row.name.rpartition("@")[2] for row in store.schedules()}
    assert {row.key for row in store.key_limits()} == of_entries
    return of_entries


@pytest.mark.parametrize("case", [*REPLACED, *KEPT])
def test_a_start_and_its_rollback(store, case):
    first_app, first_job, second_app, second_job, queue = (REPLACED | KEPT)[case]
    kept = {"daily", "hourly"} if case in KEPT else None
    start(store, first_app, declaring(first_job, "daily"))
    assert "node.declaration_warning" not in start(store, second_app, declaring(second_job, "hourly", queue))
    assert periods(store) == (kept or {"hourly"})
    start(store, first_app, declaring(first_job, "daily"))
    assert periods(store) == (kept or {"daily"})


def test_a_node_with_a_part_of_the_app_leaves_the_rest(store):
    start(store, "shop mail", declaring("shop:report", "daily"), declaring("mail:digest", "hourly"))
    events = start(store, "shop", spec("shop:report"))
    assert (events["node.schedules"]["removed"], events["node.limits"]["removed"]) == (["report@daily"], ["daily"])
    assert periods(store) == {"hourly"}


def test_an_app_that_only_pushes_a_job_leaves_its_declarations(store):
    start(store, "shop", declaring("shop:report", "daily"))
    start(store, "blog", spec("blog:report"), serves=["blog"])
    assert periods(store) == {"daily"}


def test_entries_of_older_nodes_go_and_those_of_schedulers_stay(store):
    for program, cron in (("app:mail+shop", "@daily"), ("shop", "@weekly"), ("app:billing", "@monthly")):
        rows = rows_of([spec("shop:report", cron=cron)])
        store.sync_schedules(program, [row._replace(program=program) for row in rows])
    events = start(store, "shop", spec("shop:report", cron="@hourly"))
    assert events["node.schedules"]["removed"] == ["report@daily"]
    assert "callboard schedule remove report@monthly" in events["node.declaration_warning"]["text"]


def test_taking_the_name_of_another_apps_entry_warns(store):
    start(store, "shop", spec("shop:report", cron="@daily"))
    events = start(store, "blog", spec("blog:report", cron="@daily", queue="blog"))
    assert "report@daily of app:shop" in events["node.declaration_warning"]["text"]


def test_a_pause_outlasts_a_further_module(store):
    start(store, "shop", spec("shop:report", cron="@daily"))
    store.set_schedule_paused("report@daily", paused=True)
    start(store, "shop mail", spec("shop:report", cron="@daily"))
    assert [row.paused for row in store.schedules()] == [True]
