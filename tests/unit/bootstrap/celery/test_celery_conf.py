"""`app.conf` as packages read it, an app's warnings about settings, and the app's other parts."""

from __future__ import annotations

import logging
import re
import sys
import threading
import warnings
from datetime import timedelta
from types import SimpleNamespace
from zoneinfo import ZoneInfo

import pytest
from kit import ROOT

from callboard import testing
from callboard.celery import Celery, shared_task
from callboard.celery.app.log import TaskFormatter
from callboard.celery.app.task import _FROM_SETTINGS
from callboard.celery.current import apps
from callboard.celery.exceptions import NotKept, Unsupported
from callboard.celery.node_settings import of_app
from callboard.celery.rates import rate_key
from callboard.celery.settings import DEFAULTS, SETTINGS, Settings, setting_of
from callboard.celery.worker import start_process
from callboard.core.limits.stored_admission import read_key_limits


@pytest.fixture
def app():
    before = apps.current
    yield Celery("conf")
    apps.current = before


def test_unset_setting_has_celerys_default(app):
    names = (
        "task_protocol",
        "worker_prefetch_multiplier",
        "task_default_exchange_type",
        "task_acks_late",
        "timezone",
        "result_expires",
        "task_default_routing_key",
    )
    assert [app.conf[name] for name in names] == [2, 4, "direct", False, None, timedelta(days=1), "celery"]
    assert [app.conf.get(name, 5) for name in ("nothere", "worker_nothere", "redis_nothere")] == [5, 5, 5]


def test_each_of_celerys_settings_is_in_the_table():
    assert [name for name in DEFAULTS if setting_of(name) is None] == []
    assert [name for name in SETTINGS if not name.endswith("*") and name not in DEFAULTS] == []


@pytest.mark.parametrize("name", [name for name, setting in SETTINGS.items() if setting.treatment == "works"])
def test_setting_listed_as_supported_is_read(name):
    package = ROOT / "bootstrap" / "celery"
    files = [
        path
        for path in package.rglob("*.py")
        if path.name not in ("settings.py", "defaults.py") and path.parent.name != "check"
    ]
    assert name in _FROM_SETTINGS.values() or any(
        re.search(rf"conf\.{name}\b(?! =)", path.read_text()) for path in files
    )


@pytest.mark.parametrize(
    ("name", "value", "message"),
    [
        ("worker_concurency", 2, "did you mean 'worker_concurrency'"),
        ("task_nothere", None, "no such setting"),
        ("CELERYD_NOTHERE", 1, "celeryd_nothere"),
        ("worker_direct", True, "no queue of its own"),
        ("task_create_missing_queues", False, "any queue"),
        ("result_backend", "django-db", "gets no rows"),
        ("task_serializer", "yaml", "is not used"),
    ],
)
def test_a_setting_that_is_unknown_or_differs_is_named(app, name, value, message):
    app.config_from_object({name: value})
    with pytest.warns(NotKept, match=message):
        app.finalize()
    with pytest.warns(NotKept, match=message):
        app.conf[name] = value


def test_settings_of_flask_and_of_connections_cause_no_warning(app):
    with warnings.catch_warnings(action="error"):
        app.conf.update(
            SECURITY_PASSWORD_SALT="x",  # noqa: S106 - a test's
            CACHE_TYPE="simple",
            worker_direct=False,
            broker_transport_options={"master_name": "main", "sentinel_kwargs": {}},
            result_backend_transport_options={"master_name": "main"},
        )
    assert app.conf.CACHE_TYPE == "simple"


def test_a_package_finds_its_settings_below_the_namespace():
    app = Celery("conf", set_as_current=False, namespace="CELERY")
    app.config_from_object(SimpleNamespace(CELERY_ONCE={"a": 1}, CELERY_ALWAYS_EAGER=True, TIME_ZONE="Asia/Tokyo"))
    assert (app.conf.ONCE, app.conf.get("CELERY_ONCE"), app.conf.task_always_eager) == ({"a": 1}, {"a": 1}, True)
    assert (app.conf.timezone, app.timezone) == ("Asia/Tokyo", ZoneInfo("Asia/Tokyo"))


class Production:
    task_default_queue = "produced"


def test_settings_come_from_a_dotted_class_and_from_variables(app, monkeypatch):
    monkeypatch.setitem(sys.modules, "conf_of_shop", sys.modules[__name__])
    app.config_from_object("conf_of_shop.Production")
    assert app.conf.task_default_exchange == "produced"
    monkeypatch.setenv("CELERY_CONFIG_MODULE", "conf_of_shop:Production")
    monkeypatch.setenv("CELERY_BROKER_URL", "amqp://there")
    other = Celery("other", broker="amqp://here")
    assert (other.conf.task_default_queue, other.conf.broker_write_url) == ("produced", "amqp://there")


def test_a_default_that_is_changed_in_place_is_the_apps_own(app):
    app.conf.beat_schedule["mine"] = {}
    assert (app.conf.beat_schedule, Celery("other").conf.beat_schedule) == ({"mine": {}}, {})


def test_added_defaults_give_way_to_what_is_loaded_later(app):
    app.add_defaults(lambda: {"task_default_queue": "added", "timezone": "Asia/Tokyo"})
    app.config_from_object({"timezone": "UTC"})
    assert (app.conf.task_default_queue, app.conf.timezone) == ("added", "UTC")


def test_settings_are_shown_without_secrets(app):
    app.conf.update(broker_url="redis://:hid/den@host/0", mine={"password": "hidden", "all": ["amqp://a:hidden@b"]})
    assert not re.search("hid|den", app.conf.humanize())
    assert "task_protocol: 2" in app.conf.humanize(with_defaults=True)
    assert "@host/0" in app.conf.humanize()
    assert app.conf.table(censored=False)["mine"]["password"] == "hidden"  # noqa: S105 - a test's


def test_configure_signal_fires_once_before_the_apps_first_answer(app):
    calls = []
    shared = shared_task(name="conf.shared")(lambda: None)

    @app.on_after_configure.connect
    def early(sender, source, **_):
        calls.append("early")
        source.task_default_queue = "set late"
        sender.add_periodic_task(10, shared.s(), name="by receiver")

    app.add_periodic_task(10, app.signature("conf.shared"), name="before")
    app.conf.beat_schedule = {"set": {}}
    app.on_after_finalize.connect(lambda **_: calls.append("finalized"), weak=False)
    assert not calls
    assert app.conf.task_default_queue == "set late"
    app.finalize()
    assert (calls, set(app.conf.beat_schedule)) == (["early", "finalized"], {"set", "before", "by receiver"})


def test_late_receiver_is_called_when_tasks_are_finalized(app):
    calls = []
    assert app.conf.enable_utc
    app.on_after_configure.connect(lambda **_: calls.append(1), weak=False)
    app.finalize()
    assert calls == [1]


@pytest.mark.parametrize(
    ("settings", "wished"),
    [
        ({}, {}),
        ({"task_default_queue": "default"}, {}),
        ({"task_default_queue": "shop"}, {"queues": "default=1,shop=1:5"}),
        (
            {"task_queues": [SimpleNamespace(name="celery"), SimpleNamespace(name="media")], "worker_concurrency": 2},
            {"queues": "default=1,media=1:2"},
        ),
        ({"task_queues": {"a": {}}, "task_default_queue": "unserved"}, {"queues": "default=1,a=1:5"}),
        ({"worker_concurrency": "auto", "worker_max_tasks_per_child": 7}, {"recycle_jobs": "7"}),
    ],
)
def test_a_node_is_what_a_worker_without_flags_would_be(app, settings, wished):
    app.conf.update(settings)
    assert of_app(app.conf) == wished


def test_unsupported_app_attribute_is_named(app):
    with pytest.raises(Unsupported, match=r"app.steps is not supported.*bootsteps"):
        app.steps["worker"].add(object)
    with pytest.raises(Unsupported, match=r"app.connection is not supported"):
        app.connection()
    with pytest.raises(Unsupported, match=r"inspect\(\).revoked is not supported"):
        app.control.inspect().revoked()
    with pytest.warns(NotKept, match=r"Celery\(loader=...\)"):
        Celery("other", loader="own:Loader")
    with pytest.warns(NotKept, match="app.log sets nothing up"):
        app.log.setup(loglevel="INFO")
    assert not hasattr(app, "amqp")


def test_an_app_has_an_id_and_a_formatter_knows_its_task(app):
    assert app.oid == app.oid != Celery("other", set_as_current=False).oid

    def line():
        return TaskFormatter("%(task_name)s %(task_id)s").format(logging.makeLogRecord({}))

    assert (line(), app.task(name="conf.line")(line).apply(task_id="7").get()) == ("??? ???", "conf.line 7")


def test_the_rate_of_a_task_that_has_one_is_changed(app):
    slow, fast = (app.task(name=f"conf.{rate}", rate_limit=f"{rate}/m")(lambda: None) for rate in (1, 30))
    free = app.task(name="conf.free")(lambda: None)
    with testing.as_default(testing.memory_queue(cron=False)) as queue:
        app.control.rate_limit(slow.name, "30/m")
        slow.delay()
        fast.delay()
        limits = {row.key: row.limit for row in read_key_limits(queue.store)}
        assert limits[rate_key(slow).name] == limits[rate_key(fast).name]
        for name, rate, nodes in ((free.name, "1/m", None), (slow.name, 0, None), (slow.name, "1/m", ["n1"])):
            with pytest.raises(Unsupported, match="rate_limit is not supported"):
                app.control.rate_limit(name, rate, destination=nodes)


def test_app_is_signalled_for_each_worker_process(app, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)  # receivers of other tests' apps write files
    calls = []
    monkeypatch.setattr(apps, "all", lambda: [app])
    app.on_after_fork.connect(lambda sender, **_: calls.append(sender), weak=False)
    app.finalize()
    start_process()
    assert calls == [app]


def test_a_thread_that_asks_while_another_reads_the_settings_gets_no_defaults():
    answers = []
    other = threading.Thread(target=lambda: answers.append(settings.task_default_queue))

    def load():
        if threading.current_thread() is not other:
            other.start()
            other.join()
        return {"task_default_queue": "shop"}

    settings = Settings(load)
    assert (settings.task_default_queue, answers) == ("shop", ["shop"])
