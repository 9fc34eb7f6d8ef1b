"""The names of Celery's settings, and what `app.conf` answers for each where the project sets nothing.

Packages read them, so they are Celery's values, also of settings that callboard has no use for.
"""

from __future__ import annotations

import math
from datetime import timedelta
from typing import Any, Final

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

DEFAULTS: Final[dict[str, Any]] = {
    **dict.fromkeys(_NONE.split()), **dict.fromkeys(_OFF.split(), False), **dict.fromkeys(_ON.split(), True),
    "accept_content": ("json",), "imports": (), "include": (),
    "beat_max_loop_interval": 0, "beat_schedule": {}, "beat_schedule_filename": "celerybeat-schedule",
    "beat_scheduler": "celery.beat:PersistentScheduler", "beat_sync_every": 0,
    "broker_connection_max_retries": 100, "broker_connection_timeout": 4, "broker_heartbeat": 120,
    "broker_heartbeat_checkrate": 3.0, "broker_native_delayed_delivery_queue_type": "quorum", "broker_pool_limit": 10,
    "broker_transport_options": {},
    "control_exchange": "celery", "control_queue_expires": 10.0, "control_queue_ttl": 300.0,
    "event_exchange": "celeryev", "event_queue_expires": 60.0, "event_queue_prefix": "celeryev", "event_queue_ttl": 5.0,
    "event_serializer": "json",
    "result_backend_base_sleep_between_retries_ms": 10, "result_backend_max_retries": math.inf,
    "result_backend_max_sleep_between_retries_ms": 10_000, "result_backend_transport_options": {},
    "result_cache_max": -1, "result_chord_join_timeout": 3.0, "result_chord_retry_interval": 1.0,
    "result_exchange": "celeryresults", "result_exchange_type": "direct", "result_expires": timedelta(days=1),
    "result_serializer": "json",
    "security_digest": "sha256",
    "task_create_missing_queue_type": "classic", "task_default_delivery_mode": 2,
    "task_default_exchange_type": "direct", "task_default_queue": "celery", "task_default_queue_type": "classic",
    "task_protocol": 2, "task_repr_maxlevels": 3, "task_serializer": "json",
    "task_publish_retry_policy": {"max_retries": 3, "interval_start": 0, "interval_step": 0.2, "interval_max": 1},
    "worker_autoscaler": "celery.worker.autoscale:Autoscaler", "worker_consumer": "celery.worker.consumer:Consumer",
    "worker_log_format": f"{_LINE} %(message)s", "worker_lost_wait": 10.0, "worker_pool": "prefork",
    "worker_pool_start_method": "fork", "worker_prefetch_multiplier": 4, "worker_proc_alive_timeout": 4.0,
    "worker_redirect_stdouts_level": "WARNING", "worker_soft_shutdown_timeout": 0.0,
    "worker_task_log_format": f"{_LINE} %(task_name)s[%(task_id)s]: %(message)s", "worker_timer_precision": 1.0,
    # Result backends
    "azureblockblob_base_path": "", "azureblockblob_connection_timeout": 20, "azureblockblob_container_name": "celery",
    "azureblockblob_read_timeout": 120, "azureblockblob_retry_increment_base": 2,
    "azureblockblob_retry_initial_backoff_sec": 2, "azureblockblob_retry_max_attempts": 3, "cache_backend_options": {},
    "cassandra_options": {}, "cosmosdbsql_collection_name": "celerycol", "cosmosdbsql_consistency_level": "Session",
    "cosmosdbsql_database_name": "celerydb", "cosmosdbsql_max_retry_attempts": 9, "cosmosdbsql_max_retry_wait_time": 30,
    "database_engine_options": {"pool_pre_ping": True, "pool_recycle": 3600}, "gcs_base_path": "", "gcs_ttl": 0,
    "redis_socket_timeout": 120.0,
}
STAND_INS: Final = {
    "timezone": "TIME_ZONE", "task_default_exchange": "task_default_queue",
    "task_default_routing_key": "task_default_queue", "broker_read_url": "broker_url", "broker_write_url": "broker_url",
}
"""Settings that fall back to another one while unset. TIME_ZONE is Django's."""
OF_ENVIRONMENT: Final = frozenset({"broker_url", "broker_read_url", "broker_write_url", "result_backend"})
"""Settings that an environment variable such as `CELERY_BROKER_URL` overrides."""
