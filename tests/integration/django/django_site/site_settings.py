"""A Django project for tests: DATABASE names its database as an address."""

import os
from urllib.parse import unquote, urlsplit

_at = urlsplit(os.environ["DATABASE"])
if _at.scheme == "mysql":
    import pymysql

    pymysql.install_as_MySQLdb()
_server = {
    "ENGINE": f"django.db.backends.{_at.scheme}",
    "NAME": _at.path[1:],
    "USER": unquote(_at.username or ""),
    "PASSWORD": unquote(_at.password or ""),
    "HOST": _at.hostname,
    "PORT": _at.port,
    "TEST": {"NAME": os.environ.get("TEST_DATABASE")},
}
_folder = os.environ["FOLDER"]


def _file(name: str) -> dict:
    return {
        "ENGINE": "django.db.backends.sqlite3",
        "NAME": f"{_folder}/{name}.db",
        "TEST": {"NAME": f"{_folder}/test_{name}.db"},
        "OPTIONS": {"transaction_mode": "IMMEDIATE"},
    }


SECRET_KEY = "for tests alone"  # noqa: S105 - that it is
ALLOWED_HOSTS = ["127.0.0.1", "testserver"]
ROOT_URLCONF = "site_urls"
USE_TZ = True
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
STATIC_URL = "static/"
DATABASES = {"default": _file("shelf") if _at.scheme == "sqlite" else _server, "other": _file("other")}
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.middleware.csrf.CsrfViewMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
]
TEMPLATES = [
    {
        "BACKEND": "django.template.backends.django.DjangoTemplates",
        "APP_DIRS": True,
        "OPTIONS": {
            "context_processors": [
                "django.template.context_processors.request",
                "django.contrib.auth.context_processors.auth",
                "django.contrib.messages.context_processors.messages",
            ]
        },
    }
]
INSTALLED_APPS = [
    "django.contrib.admin",
    "django.contrib.auth",
    "django.contrib.contenttypes",
    "django.contrib.sessions",
    "django.contrib.messages",
    "callboard.django",
    "shelf",
]
TASKS = {
    "default": {"BACKEND": "callboard.django.TaskBackend", "QUEUES": ["default", "slow"]},
    "once": {"BACKEND": "callboard.django.TaskBackend", "OPTIONS": {"max_attempts": 1}},
}
