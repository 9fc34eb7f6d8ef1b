"""An operator's configuration of Superset for Celery on Redis. It says nothing of callboard."""

import os

import redis
from cachelib.redis import RedisCache
from celery.schedules import crontab

SECRET_KEY = os.environ["PGPASSWORD"]  # any text that all processes of a run share
SQLALCHEMY_DATABASE_URI = os.environ["APP_DATABASE"]
RESULTS_BACKEND = RedisCache(redis.Redis.from_url(os.environ["APP_REDIS"]))
FEATURE_FLAGS = {"ALERT_REPORTS": True, "ALERTS_ATTACH_REPORTS": False}
WEBDRIVER_BASEURL = f"http://localhost:{os.environ['WEB_PORT']}/"
WTF_CSRF_ENABLED = False
TALISMAN_ENABLED = False
RATELIMIT_ENABLED = False
SMTP_HOST = "127.0.0.1"
SMTP_PORT = int(os.environ["MAIL_PORT"])
SMTP_STARTTLS = False
SMTP_USER = ""

CELERY_CONFIG = type(
    "CeleryConfig",
    (),
    {
        "broker_url": os.environ["APP_REDIS"] + "/1",
        "result_backend": os.environ["APP_REDIS"] + "/2",
        "imports": ("superset.sql_lab", "superset.tasks.scheduler"),
        "worker_prefetch_multiplier": 1,
        "task_acks_late": False,
        "task_annotations": {"sql_lab.get_sql_results": {"rate_limit": "100/s"}},
        "beat_schedule": {
            "reports.scheduler": {
                "task": "reports.scheduler",
                "schedule": crontab(),
                "options": {"expires": 7 * 86400},
            },
        },
    },
)
