"""Jobs and cron entries as the admin and Django's permissions know them. They have no table of Django's."""
# Django has no types:
# mypy: disable-error-code="import-untyped,misc"
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

from typing import Any

from django.db import models
from django.utils.translation import gettext_lazy


class NoRows(models.Manager):
    """A manager without rows, so that tools that visit all models, such as `dumpdata`, find nothing."""

    def get_queryset(self) -> Any:
        """Return an empty queryset."""
        return super().get_queryset().none()


class Job(models.Model):
    """A placeholder for jobs in the admin.

    Its view, change and delete permissions give the dashboard roles read, operate and delete.
    """

    id = models.CharField(primary_key=True, max_length=200)
    objects = NoRows()

    class Meta:
        """An unmanaged model: jobs are in callboard's store."""

        managed = False
        base_manager_name = "objects"
        app_label = "callboard"
        default_permissions = ("view", "change", "delete")
        verbose_name, verbose_name_plural = gettext_lazy("job"), gettext_lazy("jobs")

    def __str__(self) -> str:
        return str(self.id)


class CronEntry(models.Model):
    """A placeholder for cron entries in the admin and its action log."""

    id = models.CharField(primary_key=True, max_length=200)
    objects = NoRows()

    class Meta:
        """An unmanaged model: entries are in callboard's store."""

        managed = False
        base_manager_name = "objects"
        app_label = "callboard"
        verbose_name, verbose_name_plural = gettext_lazy("cron entry"), gettext_lazy("cron entries")

    def __str__(self) -> str:
        return str(self.id)
