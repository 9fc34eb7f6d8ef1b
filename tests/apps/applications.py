"""The applications, and how an operator configures and prepares each. Telemetry and update checks are off."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Mapping


@dataclass(frozen=True)
class Application:
    """An application that requirements/apps/NAME.txt pins and cases_NAME.py drives.

    Attributes:
        variables: its configuration; `{name}` stands for a variable of `run_apps.shared_variables`.
        setup: the commands that create its tables and files.
        switch: the variables that move it to callboard.
    """

    variables: Mapping[str, str]
    setup: tuple[str, ...]
    switch: Mapping[str, str]

    @property
    def commands(self) -> tuple[str, ...]:
        """What runs its tasks: its own Celery worker, and `callboard node`."""
        return ("worker", "node") if "CELERY_BROKER_URL" in self.switch else ("node",)


_BROKER = {"CALLBOARD_STORE": "{APP_DATABASE}", "CELERY_BROKER_URL": "callboard://"}
_BROKER_AND_BACKEND = {**_BROKER, "CELERY_RESULT_BACKEND": "callboard://"}


def _database(prefix: str, password_name: str) -> dict[str, str]:
    return {
        f"{prefix}_NAME": "{PGDATABASE}",
        f"{prefix}_USER": "{PGUSER}",
        f"{prefix}_HOST": "{PGHOST}",
        f"{prefix}_PORT": "{PGPORT}",
        f"{prefix}_{password_name}": "{PGPASSWORD}",
    }


APPLICATIONS = {
    "pretalx": Application(
        {
            "DJANGO_SETTINGS_MODULE": "pretalx.settings",
            "PRETALX_DATA_DIR": "{APP_FOLDER}",
            "PRETALX_SITE_URL": "http://localhost:{WEB_PORT}",
            "PRETALX_DB_TYPE": "postgresql",
            **_database("PRETALX_DB", "PASS"),
            "PRETALX_REDIS": "{APP_REDIS}/0",
            "PRETALX_CELERY_BROKER": "{APP_REDIS}/1",
            "PRETALX_CELERY_BACKEND": "{APP_REDIS}/2",
            "PRETALX_MAIL_HOST": "127.0.0.1",
            "PRETALX_MAIL_PORT": "{MAIL_PORT}",
        },
        ("python -m pretalx migrate",),
        _BROKER,
    ),
    "pretix": Application(
        {
            "DJANGO_SETTINGS_MODULE": "pretix.settings",
            "DATA_DIR": "{APP_FOLDER}",
            "PRETIX_PRETIX_URL": "http://localhost:{WEB_PORT}",
            "PRETIX_PRETIX_ECB_RATES": "off",
            "PRETIX_PRETIX_ALLOW_HTTP_TO_PRIVATE_NETWORKS": "on",
            "PRETIX_DATABASE_BACKEND": "postgresql",
            **_database("PRETIX_DATABASE", "PASSWORD"),
            "PRETIX_REDIS_LOCATION": "{APP_REDIS}/0",
            "PRETIX_CELERY_BROKER": "{APP_REDIS}/1",
            "PRETIX_CELERY_BACKEND": "{APP_REDIS}/2",
            "PRETIX_MAIL_HOST": "127.0.0.1",
            "PRETIX_MAIL_PORT": "{MAIL_PORT}",
        },
        ("python -m create_tables pretix.settings",),
        _BROKER_AND_BACKEND,
    ),
    "nautobot": Application(
        {
            "NAUTOBOT_ROOT": "{APP_FOLDER}",
            "NAUTOBOT_CONFIG": "{APP_FOLDER}/nautobot_config.py",
            "NAUTOBOT_ALLOWED_HOSTS": "localhost",
            "NAUTOBOT_INSTALLATION_METRICS_ENABLED": "False",
            "NAUTOBOT_CELERY_BEAT_HEARTBEAT_FILE": "{APP_FOLDER}/beat-heartbeat",
            **_database("NAUTOBOT_DB", "PASSWORD"),
            "NAUTOBOT_REDIS_HOST": "127.0.0.1",
            "NAUTOBOT_REDIS_PORT": "{REDIS_PORT}",
            "NAUTOBOT_REDIS_USERNAME": "{REDIS_USER}",
            "NAUTOBOT_REDIS_PASSWORD": "{REDIS_PASSWORD}",
        },
        ("nautobot-server init --disable-installation-metrics", "python -m create_tables nautobot_celery"),
        _BROKER,
    ),
    "airflow": Application(
        {
            "AIRFLOW_HOME": "{APP_FOLDER}",
            "AIRFLOW__DATABASE__SQL_ALCHEMY_CONN": (
                "postgresql+psycopg2://{PGUSER}:{PGPASSWORD}@{PGHOST}:{PGPORT}/{PGDATABASE}"
            ),
            "AIRFLOW__CORE__EXECUTOR": "CeleryExecutor",
            "AIRFLOW__CORE__LOAD_EXAMPLES": "False",
            "AIRFLOW__CORE__DAGS_ARE_PAUSED_AT_CREATION": "False",
            "AIRFLOW__CORE__HOSTNAME_CALLABLE": "socket.gethostname",
            "AIRFLOW__CORE__EXECUTION_API_SERVER_URL": "http://127.0.0.1:{WEB_PORT}/execution/",
            "AIRFLOW__API__HOST": "127.0.0.1",
            "AIRFLOW__API__PORT": "{WEB_PORT}",
            "AIRFLOW__CELERY__BROKER_URL": "{APP_REDIS}/1",
        },
        ("airflow db migrate", "rm airflow.cfg"),  # it has the paths of the first run
        _BROKER_AND_BACKEND,
    ),
    "wagtail": Application(
        {
            "DJANGO_SETTINGS_MODULE": "wagtail_settings",
        },
        ("env -u DJANGO_SETTINGS_MODULE wagtail start mysite .", "python manage.py migrate"),
        {},
    ),
}
