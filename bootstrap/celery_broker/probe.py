"""Node settings from a Celery app. A subprocess reads them, since a node's own process never imports the app."""

from __future__ import annotations

import os
import sys
from contextlib import suppress
from importlib import import_module
from typing import Final

from callboard.celery_broker.apps import check_supported, load_app
from callboard.celery_broker.django_store import set_up_django
from callboard.core.celery_broker.names import escape
from callboard.core.errors import Unavailable

_KIB_PER_MIB: Final = 1024


def read_settings(name: str) -> tuple[dict[str, str], dict[str, str]]:
    """Return the node settings that follow from an app's, and facts about the app. Raises InvalidArgument."""
    app = load_app(name)
    check_supported(app)
    conf = app.conf
    slots = int(conf.worker_concurrency) if str(conf.worker_concurrency).isdecimal() else 0
    slots = 1 if conf.worker_pool == "solo" else slots or os.cpu_count() or 1
    settings = {"queues": f"{','.join(f'{escape(queue)}=1' for queue in app.amqp.queues)}:{slots}"}
    if conf.worker_pool == "threads":
        settings["executor"] = "thread"
    if conf.worker_max_tasks_per_child:
        settings["recycle_jobs"] = str(conf.worker_max_tasks_per_child)
    if conf.worker_max_memory_per_child:
        settings["recycle_rss_mb"] = str(max(1, int(conf.worker_max_memory_per_child) // _KIB_PER_MIB))
    if (method := conf.get("worker_pool_start_method")) and method != "fork":
        settings["start_method"] = "spawn"
    module = name.partition(":")[0]
    return settings, {
        "name": app.main or "celery",
        "soft_shutdown_s": str(float(conf.get("worker_soft_shutdown_timeout") or 0)),
        "event_exchange": conf.event_exchange if conf.worker_send_task_events else "",
        "pool": str(conf.worker_pool),
        "module": module if module in sys.modules else module.rpartition(".")[0],
    }


def django_variables(*, make_tables: bool) -> dict[str, str]:
    """Return the variables that `manage.py callboard node` would add. Empty without `callboard.django`."""
    if not set_up_django():
        return {}
    if make_tables:
        with suppress(Unavailable):  # the node will hit the same error, and exit with its code
            import_module("callboard.django.apps").make_tables()
    found: dict[str, str] = import_module("callboard.django.conf").variables(os.environ)
    return {name: value for name, value in found.items() if name != "CALLBOARD_APP"}
