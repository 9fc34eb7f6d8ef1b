"""Nautobot's Celery app. It can be imported only after the setup that `nautobot-server` does."""

import nautobot

nautobot.setup()

from nautobot.core.celery import app  # noqa: F401 - for --celery
