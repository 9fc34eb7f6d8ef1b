"""Celery's settings: defaults, sources and support levels, for `app.conf` and `callboard celery check`."""

from __future__ import annotations

import math
import os
import re
import threading
import warnings
from collections.abc import Mapping, MutableMapping
from copy import copy
from datetime import timedelta
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple, cast

from callboard.celery.exceptions import ImproperlyConfigured, NotKept, Unsupported
from callboard.core.checks import did_you_mean

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

_NONE: Final = """
    timezone beat_cron_starting_deadline beat_remote_control_max_tick_age broker_connection_retry_on_startup
    broker_failover_strategy broker_host broker_login_method broker_password broker_pool_acquire_timeout broker_port
    broker_read_url broker_transport broker_url broker_user broker_vhost broker_write_url result_accept_content
    result_backend result_chord_expires result_compression result_failure_expires result_persistent security_cert_store
    security_certificate security_key security_key_password task_acks_on_failure task_acks_on_timeout task_annotations
    task_compression task_create_missing_queue_exchange_type task_default_exchange task_default_priority
    task_default_rate_limit task_default_routing_key task_queue_max_priority task_queues task_reject_on_worker_lost
    task_routes task_soft_time_limit task_time_limit worker_agent worker_concurrency worker_eta_task_limit
    worker_log_color worker_log_datefmt worker_max_memory_per_child worker_max_tasks_per_child worker_state_db
    worker_task_log_datefmt worker_timer
    arangodb_backend_settings cache_backend cassandra_auth_kwargs cassandra_auth_provider cassandra_bundle_path
    cassandra_entry_ttl cassandra_keyspace cassandra_port cassandra_read_consistency cassandra_servers cassandra_table
    cassandra_write_consistency couchbase_backend_settings database_engine_callback database_table_names
    database_table_schemas database_url elasticsearch_max_retries elasticsearch_retry_on_timeout elasticsearch_timeout
    gcs_bucket gcs_project mongodb_backend_settings redis_backend_use_ssl redis_db redis_host redis_max_connections
    redis_password redis_port redis_socket_connect_timeout redis_username s3_access_key_id s3_base_path s3_bucket
    s3_endpoint_url s3_region s3_secret_access_key"""
_OFF: Final = """
    beat_enable_remote_control broker_channel_error_retry broker_use_ssl control_queue_durable
    database_short_lived_sessions event_queue_durable redis_retry_on_timeout redis_socket_keepalive
    result_backend_always_retry result_extended task_acks_late
    task_allow_error_cb_on_chord_header task_always_eager task_eager_propagates task_ignore_result
    task_inherit_parent_priority task_remote_tracebacks task_retry_on_worker_lost task_send_sent_event
    task_store_eager_result task_store_errors_even_if_ignored task_track_started
    worker_cancel_long_running_tasks_on_connection_loss worker_deduplicate_successful_tasks worker_direct
    worker_disable_prefetch worker_disable_rate_limits worker_enable_soft_shutdown_on_idle worker_pool_restarts
    worker_send_task_events"""
_ON: Final = """
    enable_utc broker_connection_retry control_queue_exclusive database_create_tables_at_setup
    elasticsearch_save_meta_as_text event_queue_exclusive task_acks_on_failure_or_timeout task_create_missing_queues
    task_publish_retry worker_detect_quorum_queues worker_enable_prefetch_count_reduction worker_enable_remote_control
    worker_hijack_root_logger worker_pool_putlocks worker_redirect_stdouts"""
_LINE: Final = "[%(asctime)s: %(levelname)s/%(processName)s]"

# Packages read these, so they are Celery's values, also of settings that callboard has no use for.
DEFAULTS: Final[dict[str, Any]] = {
    **dict.fromkeys(_NONE.split()),
    **dict.fromkeys(_OFF.split(), False),
    **dict.fromkeys(_ON.split(), True),
    "accept_content": ("json",),
    "imports": (),
    "include": (),
    "beat_max_loop_interval": 0,
    "beat_schedule": {},
    "beat_schedule_filename": "celerybeat-schedule",
    "beat_scheduler": "celery.beat:PersistentScheduler",
    "beat_sync_every": 0,
    "broker_connection_max_retries": 100,
    "broker_connection_timeout": 4,
    "broker_heartbeat": 120,
    "broker_heartbeat_checkrate": 3.0,
    "broker_native_delayed_delivery_queue_type": "quorum",
    "broker_pool_limit": 10,
    "broker_transport_options": {},
    "control_exchange": "celery",
    "control_queue_expires": 10.0,
    "control_queue_ttl": 300.0,
    "event_exchange": "celeryev",
    "event_queue_expires": 60.0,
    "event_queue_prefix": "celeryev",
    "event_queue_ttl": 5.0,
    "event_serializer": "json",
    "result_backend_base_sleep_between_retries_ms": 10,
    "result_backend_max_retries": math.inf,
    "result_backend_max_sleep_between_retries_ms": 10_000,
    "result_backend_transport_options": {},
    "result_cache_max": -1,
    "result_chord_join_timeout": 3.0,
    "result_chord_retry_interval": 1.0,
    "result_exchange": "celeryresults",
    "result_exchange_type": "direct",
    "result_expires": timedelta(days=1),
    "result_serializer": "json",
    "security_digest": "sha256",
    "task_create_missing_queue_type": "classic",
    "task_default_delivery_mode": 2,
    "task_default_exchange_type": "direct",
    "task_default_queue": "celery",
    "task_default_queue_type": "classic",
    "task_protocol": 2,
    "task_repr_maxlevels": 3,
    "task_serializer": "json",
    "task_publish_retry_policy": {"max_retries": 3, "interval_start": 0, "interval_step": 0.2, "interval_max": 1},
    "worker_autoscaler": "celery.worker.autoscale:Autoscaler",
    "worker_consumer": "celery.worker.consumer:Consumer",
    "worker_log_format": f"{_LINE} %(message)s",
    "worker_lost_wait": 10.0,
    "worker_pool": "prefork",
    "worker_pool_start_method": "fork",
    "worker_prefetch_multiplier": 4,
    "worker_proc_alive_timeout": 4.0,
    "worker_redirect_stdouts_level": "WARNING",
    "worker_soft_shutdown_timeout": 0.0,
    "worker_task_log_format": f"{_LINE} %(task_name)s[%(task_id)s]: %(message)s",
    "worker_timer_precision": 1.0,
    # Result backends
    "azureblockblob_base_path": "",
    "azureblockblob_connection_timeout": 20,
    "azureblockblob_container_name": "celery",
    "azureblockblob_read_timeout": 120,
    "azureblockblob_retry_increment_base": 2,
    "azureblockblob_retry_initial_backoff_sec": 2,
    "azureblockblob_retry_max_attempts": 3,
    "cache_backend_options": {},
    "cassandra_options": {},
    "cosmosdbsql_collection_name": "celerycol",
    "cosmosdbsql_consistency_level": "Session",
    "cosmosdbsql_database_name": "celerydb",
    "cosmosdbsql_max_retry_attempts": 9,
    "cosmosdbsql_max_retry_wait_time": 30,
    "database_engine_options": {"pool_pre_ping": True, "pool_recycle": 3600},
    "gcs_base_path": "",
    "gcs_ttl": 0,
    "redis_socket_timeout": 120.0,
}
STAND_INS: Final = {
    "timezone": "TIME_ZONE",
    "task_default_exchange": "task_default_queue",
    "task_default_routing_key": "task_default_queue",
    "broker_read_url": "broker_url",
    "broker_write_url": "broker_url",
}
"""Settings that fall back to another one while unset. TIME_ZONE is Django's."""
OF_ENVIRONMENT: Final = frozenset({"broker_url", "broker_read_url", "broker_write_url", "result_backend"})
"""Settings that an environment variable such as `CELERY_BROKER_URL` overrides."""
Treatment = Literal["works", "differs", "moot", "refused"]


class Setting(NamedTuple):
    """One setting or, if the name ends with `_*`, all settings with that prefix.

    Attributes:
        treatment: "works", "differs", "moot" (not needed) or "refused" (unsupported).
        note: The difference, or the remedy.
    """

    name: str
    treatment: Treatment
    note: str = ""


RUNS_AGAIN: Final = (
    "a task whose node dies runs again all the same; if it must never start twice, run Celery itself "
    "(callboard node --celery)"
)
"""The difference for a project that switches `acks_late` off."""
HIGHER_FIRST: Final = "higher priorities go first, as with RabbitMQ; reverse numbers that were chosen for Redis"
_STORE: Final = "jobs and results are in callboard's store (--store, CALLBOARD_STORE)"
_NODE: Final = "it is a setting of callboard's nodes"
_LOGS: Final = "nodes have logs of their own (--log-format, --log-file)"
_KEY: Final = "callboard encrypts and signs with its own keys: see its manual, Security"
_SERVICES: Final = (
    "arangodb",
    "azureblockblob",
    "cache",
    "cassandra",
    "cosmosdbsql",
    "couchbase",
    "database",
    "dynamodb",
    "elasticsearch",
    "gcs",
    "mongodb",
    "redis",
    "s3",
)
"""Result backends: these read further settings than Celery lists."""
_UNLISTED: Final = frozenset({"result_backend_thread_safe"})
"""Settings of Celery's manual that have no default in its `conf`."""
_FAMILIES: Final = frozenset({"beat", "broker", "celerybeat", "celeryd", "result", "task", "worker"})
"""Prefixes that mark a name as meant for Celery, even if it has no such setting."""

SETTINGS: Final = {
    setting.name: setting
    for setting in (
        *(
            Setting(name, "works")
            for name in (
                "enable_utc",
                "timezone",
                "imports",
                "include",
                "beat_schedule",
                "beat_cron_starting_deadline",
                "result_expires",
                "task_always_eager",
                "task_eager_propagates",
                "task_annotations",
                "task_routes",
                "task_queues",
                "task_default_priority",
                "task_default_rate_limit",
                "task_ignore_result",
                "task_serializer",
                "task_time_limit",
                "task_soft_time_limit",
                "task_track_started",
                "task_publish_retry",
                "task_publish_retry_policy",
                "worker_disable_rate_limits",
            )
        ),
        Setting("task_default_queue", "works", "the queue `celery` is callboard's `default`"),
        Setting("worker_concurrency", "works", "the slots of a node that has no --queue"),
        Setting("worker_max_tasks_per_child", "works", "for a node that has no --recycle-jobs"),
        *(
            Setting(name, "moot", "plain data is all that is sent and accepted")
            for name in ("accept_content", "result_accept_content", "result_serializer", "event_serializer")
        ),
        Setting(
            "beat_scheduler",
            "refused",
            "a custom scheduler, such as that of django-celery-beat, does not run: "
            "write the entries into beat_schedule, or add them with callboard.Scheduler",
        ),
        Setting("beat_*", "moot", "nodes fire the entries"),
        Setting("broker_transport_options", "refused", "this applies only to a broker: remove it"),
        Setting("broker_*", "moot", _STORE),
        Setting("result_extended", "moot", "a job has its name and arguments anyway"),
        Setting("result_backend_transport_options", "refused", "this applies only to a result backend: remove it"),
        Setting("result_failure_expires", "differs", "failed tasks are retained (callboard failed list)"),
        Setting("result_*", "moot", _STORE),
        Setting("task_store_eager_result", "differs", "eager results are not stored"),
        Setting(
            "task_create_missing_queues", "differs", "a push to any queue is accepted, also to one that is not declared"
        ),
        Setting("task_queue_max_priority", "moot", "priorities go from -100 to 100"),
        Setting("task_inherit_parent_priority", "differs", "a priority is not inherited"),
        Setting("task_store_errors_even_if_ignored", "moot", "errors are always stored"),
        Setting("task_acks_late", "moot", "a task whose node dies runs again anyway"),
        Setting("task_acks_on_failure_or_timeout", "moot", "failed tasks are retained (callboard failed list)"),
        *(Setting(f"task_{name}_on_worker_lost", "works") for name in ("reject", "retry")),
        *(
            Setting(f"task_{name}", "moot", _STORE)
            for name in (
                "compression",
                "create_missing_queue_type",
                "create_missing_queue_exchange_type",
                "default_delivery_mode",
                "default_exchange",
                "default_exchange_type",
                "default_queue_type",
                "default_routing_key",
                "protocol",
                "remote_tracebacks",
                "repr_maxlevels",
                "send_sent_event",
                "acks_on_failure",
                "acks_on_timeout",
                "allow_error_cb_on_chord_header",
            )
        ),
        Setting("event_*", "moot", "nodes have events of their own (callboard events)"),
        Setting("worker_prefetch_multiplier", "moot", "nodes size their prefetch themselves"),
        Setting("worker_max_memory_per_child", "moot", f"{_NODE}: --recycle-rss-mb"),
        Setting("worker_pool", "moot", f"{_NODE}: --executor"),
        Setting("worker_direct", "differs", "a node has no queue of its own unless it is given one: --queue NAME"),
        *(
            Setting(f"worker_{name}", "differs", "a node does not use Celery's worker classes")
            for name in ("agent", "autoscaler", "consumer", "timer")
        ),
        Setting("worker_hijack_root_logger", "moot", _LOGS),
        Setting("worker_log_*", "moot", _LOGS),
        Setting("worker_task_log_*", "moot", _LOGS),
        Setting("worker_redirect_*", "moot", _LOGS),
        Setting("worker_*", "moot", _NODE),
        Setting("security_*", "refused", _KEY),
        Setting("control_*", "moot", "callboard has commands of its own (callboard --help)"),
        *(Setting(f"{service}_*", "moot", _STORE) for service in _SERVICES),
    )
}
_OLD_NAMES: Final = {  # Celery 3 names that the prefix rules do not cover
    "celery_eager_propagates_exceptions": "task_eager_propagates",
    "celery_task_result_expires": "result_expires",
    "celery_max_cached_results": "result_cache_max",
    "celery_send_task_sent_event": "task_send_sent_event",
    "celery_send_events": "worker_send_task_events",
    "celery_message_compression": "task_compression",
    "celery_result_dburi": "database_url",
    "celery_result_engine_options": "database_engine_options",
    "celery_result_db_short_lived_sessions": "database_short_lived_sessions",
    "celery_result_db_tablenames": "database_table_names",
}
_PREFIXES: Final = (("celerybeat_", ("beat_",)), ("celeryd_", ("worker_", "")), ("celery_", ("", "task_", "worker_")))
"""Celery 3's prefixes, each with its possible current prefixes."""
_SERIALIZERS: Final = frozenset({"task_serializer", "result_serializer", "event_serializer"})
_OF_CONNECTIONS: Final = frozenset(
    {
        "visibility_timeout",
        "max_retries",
        "interval_start",
        "interval_step",
        "interval_max",
        "errback",
        "max_connections",
        "socket_timeout",
        "socket_connect_timeout",
        "socket_keepalive",
        "socket_keepalive_options",
        "retry_on_timeout",
        "health_check_interval",
        "confirm_publish",
        "polling_interval",
        "wait_time_seconds",
        "fanout_prefix",
        "fanout_patterns",
        "retry_policy",
        "client_properties",
        "confirm_timeout",
        "master_name",
        "sentinel_kwargs",
        "min_other_sentinels",
        "global_keyprefix",
        "region",
        "result_chord_ordered",
    }
)
"""Broker connection options. They do not affect tasks, and are ignored."""
_REFUSED: Final = frozenset({"pickle", "application/x-python-serialize"})
_SECRET: Final = re.compile(r"api|token|key|secret|pass|signature|database|auth", re.IGNORECASE)
_LOGIN: Final = re.compile(r"//[^;\s]*@")


def setting_of(name: str) -> Setting | None:
    """Look up a setting by its current name. Return None for the project's own settings."""
    parts = name.split("_")
    if name in DEFAULTS or name in _UNLISTED or parts[0] in _SERVICES:
        names = (name, *("_".join(parts[:size]) + "_*" for size in range(len(parts) - 1, 0, -1)))
        return next((SETTINGS[one] for one in names if one in SETTINGS), None)
    if parts[0] in _FAMILIES and len(parts) > 1:
        return Setting(
            name,
            "differs",
            f"callboard knows no such setting{did_you_mean(name, DEFAULTS)}, so it has an "
            "effect only where the project or a package reads it",
        )
    return None


def name_now(name: str, namespace: str | None = None) -> str:
    """Return a setting's current name: `CELERYBEAT_SCHEDULE` becomes `beat_schedule`."""
    lower = name.lower()
    short = lower.removeprefix(f"{namespace.lower().rstrip('_')}_") if namespace else lower
    return short if short in DEFAULTS else _from_old_name(lower) or short


def _from_old_name(lower: str) -> str | None:
    names = (
        new + lower.removeprefix(old)
        for old, new_prefixes in _PREFIXES
        if lower.startswith(old)
        for new in new_prefixes
    )
    return _OLD_NAMES.get(lower) or next((name for name in names if name in DEFAULTS), None)


def is_setting(name: str, namespace: str | None) -> bool:
    """Return True if a name in a settings module is a Celery setting."""
    if not name.isupper() and namespace:
        return False
    if namespace:
        return name.startswith(f"{namespace.rstrip('_')}_")
    if name.startswith("CELERY_"):  # including other packages': a node warns of those it does not read
        return True
    return setting_of(name_now(name)) is not None and (name.islower() or name.startswith(("CELERY", "BROKER_")))


def problem_of(name: str, value: object) -> str:
    """Return the reason why this value of a setting is unsupported, or "" if it is supported."""
    if name in _SERIALIZERS and isinstance(value, str) and value.lower() in _REFUSED:
        return (
            f"{name}={value!r} is not supported, because data from a store is never unpickled: send plain data, "
            "with 'json'"
        )
    if (
        name == "task_queues"
        and isinstance(value, (list, tuple, set))
        and any(type(queue).__name__ == "Broadcast" for queue in value)
    ):  # pyright: ignore[reportUnknownVariableType, reportUnknownArgumentType]
        return "task_queues is not supported: there is no Broadcast: give each node a queue, and push to each"
    setting = setting_of(name)
    if setting is None or setting.treatment != "refused" or not value or value == DEFAULTS.get(name):
        return ""
    if name.endswith("transport_options") and isinstance(value, dict):
        kept = sorted(str(one) for one in value if one not in _OF_CONNECTIONS)  # pyright: ignore[reportUnknownVariableType]
        return f"{name} is not supported: {', '.join(kept)}: {setting.note}" if kept else ""
    return f"{name} is not supported: {setting.note}"


def notice_of(name: str, value: object) -> str:
    """Describe how an accepted value behaves differently from Celery, or return ""."""
    if name == "task_acks_late" and value is False:
        return f"{name}: {RUNS_AGAIN}"
    if name == "result_backend" and isinstance(value, str) and value.startswith("django-db"):
        return f"result_backend={value!r}: django-celery-results gets no rows, because {_STORE}"
    if name in _SERIALIZERS and isinstance(value, str) and value not in ("json", "application/json"):
        return f"{name}={value!r} is not used: only values that 'json' accepts can be sent"
    setting = setting_of(name)
    if setting is None or setting.treatment != "differs" or (name in DEFAULTS and value == DEFAULTS[name]):
        return ""
    return f"{name}: {setting.note}"


class Settings(MutableMapping[str, Any]):
    """`app.conf`: settings by attribute or key, under current or old names, loaded on first access.

    Args:
        load: Returns the app's configured settings.
        first_asked: Called once, before the first value is returned.
    """

    def __init__(
        self, load: Callable[[], Mapping[str, Any]] | None = None, first_asked: Callable[[], object] | None = None
    ) -> None:
        vars(self).update(
            _load=load, _first_asked=first_asked, _own={}, _loaded={}, _others=None, _defaults={}, _loading=set()
        )

    def load_from(
        self, load: Callable[[], Mapping[str, Any]] | None, others: Callable[[str], Any] | None = None
    ) -> None:
        """Set the source to load at the next access. Directly assigned settings override it.

        Args:
            load: Returns Celery's settings.
            others: Returns one of the project's own settings, or raises KeyError.
        """
        vars(self).update(_load=load, _others=others)

    def _read(self) -> None:
        state = vars(self)
        first_asked, state["_first_asked"] = state["_first_asked"], None
        if first_asked is not None:
            first_asked()
        load = state["_load"]
        if load is None or threading.get_ident() in state["_loading"]:  # the settings' module may ask for one
            return
        state["_loading"].add(threading.get_ident())  # no lock around an import: other threads load too
        try:
            state["_loaded"] = {name: _checked(name, value) for name, value in load().items()}
            if state["_load"] is load:
                state["_load"] = None
        finally:
            state["_loading"].discard(threading.get_ident())

    def __getitem__(self, name: str) -> Any:
        self._read()
        state, now = vars(self), name_now(name)
        if now in OF_ENVIRONMENT and (given := os.environ.get(f"CELERY_{now.upper()}")):
            return given
        for known in (state["_own"], state["_loaded"], state["_defaults"]):
            if now in known and (known[now] is not None or now not in STAND_INS):
                return known[now]
        if now in STAND_INS:
            return self.get(STAND_INS[now])
        if isinstance(DEFAULTS.get(now), dict):  # projects add to it in place, and each app has its own
            return state["_defaults"].setdefault(now, copy(DEFAULTS[now]))
        if now in DEFAULTS:
            return DEFAULTS[now]
        if state["_others"] is None:
            raise KeyError(name)
        return state["_others"](name)

    def __setitem__(self, name: str, value: Any) -> None:
        now = name_now(name)
        vars(self)["_own"][now] = _checked(now, value)

    def __delitem__(self, name: str) -> None:
        self._read()
        for known in (vars(self)["_loaded"], vars(self)["_own"]):
            known.pop(name_now(name), None)

    def __iter__(self) -> Iterator[str]:
        return iter(dict.fromkeys((*DEFAULTS, *self.set_by_project())))

    def __len__(self) -> int:
        return len(list(iter(self)))

    def __getattr__(self, name: str) -> Any:
        if name.startswith("__"):
            raise AttributeError(name)
        try:
            return self[name]
        except KeyError:
            raise AttributeError(f"app.conf has no setting {name!r}") from None

    def __setattr__(self, name: str, value: Any) -> None:
        self[name] = value

    def __delattr__(self, name: str) -> None:
        del self[name]

    def add_defaults(self, settings: Mapping[str, Any]) -> None:
        """Add defaults for settings that the project does not set."""
        vars(self)["_defaults"].update(
            {name_now(name): _checked(name_now(name), value) for name, value in settings.items()}
        )

    def set_by_project(self) -> dict[str, Any]:
        """Return the settings that the project has set, without Celery's defaults."""
        self._read()
        state = vars(self)
        added = {name: value for name, value in state["_defaults"].items() if value != DEFAULTS.get(name)}
        return {**added, **state["_loaded"], **state["_own"]}

    without_defaults = set_by_project

    @property
    def changes(self) -> dict[str, Any]:
        """The directly assigned settings."""
        own: dict[str, Any] = vars(self)["_own"]
        return own

    def value_set_for(self, key: str) -> bool:
        """Return True if the project sets this setting."""
        return name_now(key) in self.set_by_project()

    def first(self, *keys: str) -> Any:
        """Return the first of these settings' values that is not None."""
        return next((value for key in keys if (value := self.get(key)) is not None), None)

    def table(self, with_defaults: bool = False, censored: bool = True) -> dict[str, Any]:  # noqa: FBT001, FBT002 - Celery's signature
        """Return the project's settings, or all with `with_defaults`. `censored` masks likely secrets."""
        found = dict(self) if with_defaults else self.set_by_project()
        return {name: _censored(name, value) for name, value in found.items()} if censored else found

    def humanize(self, with_defaults: bool = False, censored: bool = True) -> str:  # noqa: FBT001, FBT002 - Celery's signature
        """Format `table` as text, one setting per line."""
        return "\n".join(f"{name}: {value!r}" for name, value in self.table(with_defaults, censored).items())


def _checked(name: str, value: Any) -> Any:
    if problem := problem_of(name, value):
        raise Unsupported(problem)
    if notice := notice_of(name, value):
        warnings.warn(notice, NotKept, stacklevel=4)
    return value


def _censored(name: object, value: Any) -> Any:
    if _SECRET.search(str(name)):
        return "********"
    if isinstance(value, dict):
        return {key: _censored(key, one) for key, one in value.items()}  # pyright: ignore[reportUnknownVariableType, reportUnknownArgumentType]
    if isinstance(value, (list, tuple)):
        return [_censored("", one) for one in value]  # pyright: ignore[reportUnknownVariableType]
    return _LOGIN.sub("//********@", value) if isinstance(value, str) else value


def source_of(obj: Any, *, silent: bool) -> Any:
    """Return the settings object, importing it if needed. Raises ImproperlyConfigured on failure, unless `silent`."""
    if not isinstance(obj, str):
        return obj
    try:
        return _imported(obj)
    except (ImportError, AttributeError) as error:
        if silent:
            return {}
        raise ImproperlyConfigured(f"the settings module {obj!r} can't be imported: {error}") from error


def _imported(path: str) -> Any:
    """Import a path such as `proj.settings`, `django.conf:settings` or `proj.settings.Production`."""
    module, _, attribute = path.partition(":")
    try:
        found = import_module(module)
    except ModuleNotFoundError as error:
        if attribute or error.name != module or "." not in module:
            raise
        module, _, attribute = module.rpartition(".")
        found = import_module(module)
    return getattr(found, attribute) if attribute else found


def read(source: Any, name: str) -> Any:
    """Read one setting by its name in the source. Raises KeyError."""
    if isinstance(source, Mapping):
        return cast("Mapping[str, Any]", source)[name]
    try:
        return getattr(source, name)
    except AttributeError:
        raise KeyError(name) from None


def settings_of(source: Any, namespace: str | None) -> dict[str, Any]:
    """Return the source's Celery settings under their current names."""
    names = list(cast("Mapping[str, Any]", source)) if isinstance(source, Mapping) else dir(source)
    return {
        name_now(name, namespace): read(source, name)
        for name in names
        if not name.startswith("_") and is_setting(name, namespace)
    }
