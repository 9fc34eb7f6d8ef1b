"""Cron entries and limits belong to their job, by one rule."""

from __future__ import annotations

import pytest
from declaredkit import spec, start

from callboard.backends.store.memory.store import MemoryStore
from callboard.core.limits.stored_admission import read_key_limits
from callboard.core.records import KeyLimit
from callboard.core.scheduling.cron_reads import read_schedules
from callboard.core.scheduling.stored_cron import set_schedule_paused, sync_schedules
from callboard.pushes.cron_entries import rows_of

DJANGO = "callboard.django.node"
REPLACED = {
    "a release": ("shop", "shop:report", "shop", "shop:report", "default"),
    "a new version": ("shop", "shop:report@1", "shop", "shop:report@2", "default"),
    "a renamed job": ("shop", "shop:report", "shop", "shop:summary", "default"),
    "a renamed Django app": (DJANGO, "shop.tasks:report", DJANGO, "store.tasks:summary", "default"),
}
REPLACED_WITH_WARNING = {
    "a renamed job and queue": ("shop", "shop:report", "shop", "shop:summary", "reports"),
    "a further module": ("shop", "shop:report", "shop mail", "shop:report", "default"),
    "another queue and a further module": ("shop", "shop:report", "shop mail", "shop:report", "reports"),
}
KEPT = {
    "another app": ("shop", "shop:report", "blog", "blog:digest", "default"),
    "a common module": ("shop mail", "shop:report", "blog mail", "blog:digest", "default"),
    "two Django projects": (DJANGO, "shop:report", f"{DJANGO} blog", "blog:digest", "default"),
    "two scripts": ("a.py mail", "__callboard_main__:report", "b.py mail", "__callboard_main__:digest", "default"),
}
KEPT_WITH_WARNING = {
    "a namesake": ("shop", "shop:report", "blog", "blog:report", "default"),
    "a namesake in Django": (DJANGO, "shop:report", f"{DJANGO} blog", "blog:report", "default"),
    "an app for each version": ("v1", "v1:report@1", "v2", "v2:report@2", "default"),
    "a renamed app and another queue": ("jobs", "jobs:report", "main", "jobs:report", "reports"),
    "a renamed app and job": ("shop", "tasks:report", "store", "tasks:summary", "default"),
    "a renamed job and a further module": ("shop", "shop.a:report", "shop mail", "shop.b:summary", "default"),
}
CASES = REPLACED | REPLACED_WITH_WARNING | KEPT | KEPT_WITH_WARNING


@pytest.fixture
def store():
    store = MemoryStore()
    yield store
    store.close()


def declaring(path, period, queue="default"):
    return spec(path, queue=queue, cron=f"@{period}", limits={period: KeyLimit(2)})


def periods(store):
    of_entries = {row.name.rpartition("@")[2] for row in read_schedules(store)}
    assert {row.key for row in read_key_limits(store)} == of_entries
    return of_entries


@pytest.mark.parametrize("case", CASES)
def test_a_start_and_its_rollback(store, case):
    first_app, first_job, second_app, second_job, queue = CASES[case]
    kept = {"daily", "hourly"} if case in KEPT | KEPT_WITH_WARNING else None
    start(store, first_app, declaring(first_job, "daily"))
    events = start(store, second_app, declaring(second_job, "hourly", queue))
    assert ("node.declaration_warning" in events) == (case in REPLACED_WITH_WARNING | KEPT_WITH_WARNING)
    assert periods(store) == (kept or {"hourly"})
    start(store, first_app, declaring(first_job, "daily"))
    assert periods(store) == (kept or {"daily"})


def test_a_node_with_a_part_of_the_app_leaves_the_rest(store):
    start(store, "shop mail", declaring("shop:report", "daily"), declaring("mail:digest", "hourly"))
    events = start(store, "shop", declaring("shop:report", "weekly"))
    assert (events["node.schedules"]["removed"], events["node.limits"]["removed"]) == (["report@daily"], ["daily"])
    assert periods(store) == {"hourly", "weekly"}


def test_an_app_that_only_pushes_a_job_leaves_its_declarations(store):
    start(store, "shop", declaring("shop:report", "daily"))
    start(store, "blog", spec("blog:report"))
    assert periods(store) == {"daily"}


def test_entries_of_older_nodes_go_and_those_of_schedulers_stay(store):
    for program, cron in (("app:mail+shop", "@daily"), ("shop", "@weekly"), ("app:billing", "@monthly")):
        rows = rows_of([spec("shop:report", cron=cron)])
        sync_schedules(store, program, [row._replace(program=program) for row in rows])
    events = start(store, "shop", spec("shop:report", cron="@hourly"))
    assert events["node.schedules"]["removed"] == ["report@daily"]
    assert "callboard schedule remove report@monthly" in events["node.declaration_warning"]["text"]


def test_taking_the_name_of_another_apps_entry_warns(store):
    start(store, "shop", spec("shop:report", cron="@daily"))
    events = start(store, "blog", spec("blog:report", cron="@daily"))
    assert "report@daily of app:shop" in events["node.declaration_warning"]["text"]


def test_a_pause_outlasts_a_further_module(store):
    start(store, "shop", spec("shop:report", cron="@daily"))
    set_schedule_paused(store, "report@daily", paused=True)
    start(store, "shop mail", spec("shop:report", cron="@daily"))
    assert [row.paused for row in read_schedules(store)] == [True]


@pytest.mark.parametrize("first_app", ["clock", "clock tasks"])
@pytest.mark.parametrize(("job", "cron"), [("tasks:report", None), ("tasks:report@2", "@hourly")])
def test_other_modules_never_leave_a_job_without_a_schedule(store, first_app, job, cron):
    start(store, first_app, spec("tasks:report", cron="@daily"))
    events = start(store, "tasks", spec(job, cron=cron))
    assert "report@daily" in {row.name for row in read_schedules(store)}
    assert "callboard schedule remove report@daily" in events["node.declaration_warning"]["text"]


def test_a_limit_that_outlasts_a_renamed_app_warns(store):
    start(store, "shop", spec("shop:charge", limits={"stripe": KeyLimit(2)}))
    assert start(store, "blog", spec("blog:donate", keys=["stripe"])) == {}
    events = start(store, "store", spec("store:charge", keys=["stripe"]))
    assert "key stripe keeps 2 at once from job charge of app:shop" in events["node.declaration_warning"]["text"]
