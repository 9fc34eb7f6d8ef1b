"""The project of `wagtail start`, on PostgreSQL, with a front-end cache and the two lines of the Django guide."""

import os

from mysite.settings import dev
from mysite.settings.dev import *  # noqa: F403 - as Django's settings are extended

DEBUG = False
WAGTAIL_ENABLE_UPDATE_CHECK = False
WAGTAIL_GRAVATAR_PROVIDER_URL = None
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": os.environ["PGDATABASE"],
        **{name: os.environ[f"PG{name}"] for name in ("USER", "PASSWORD", "HOST", "PORT")},
    }
}
WAGTAILFRONTENDCACHE = {
    "proxy": {
        "BACKEND": "wagtail.contrib.frontend_cache.backends.HTTPBackend",
        "LOCATION": f"http://127.0.0.1:{os.environ['WEB_PORT']}",
    }
}
INSTALLED_APPS = list(dict.fromkeys([*dev.INSTALLED_APPS, "django.contrib.postgres", "wagtail.contrib.frontend_cache"]))

INSTALLED_APPS += ["callboard.django"]
TASKS = {"default": {"BACKEND": "callboard.django.TaskBackend"}}
