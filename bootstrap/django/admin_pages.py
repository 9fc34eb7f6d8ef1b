"""Permissions and page layout shared by the admin pages for jobs and cron entries."""
# Django has no types:
# mypy: disable-error-code="import-untyped,misc"
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import django
from django.contrib import admin
from django.core.exceptions import PermissionDenied
from django.db import transaction
from django.template.response import TemplateResponse
from django.urls import reverse
from django.utils.text import capfirst
from django.utils.translation import gettext

from callboard.config.own_masks import own_masks
from callboard.core.monitoring.previews import patterns_with
from callboard.core.registry import registry
from callboard.django import conf
from callboard.django.cron_calls import callable_names
from callboard.django.databases import connections
from callboard.reads.masks import Masks, local_names
from callboard.web.access import ROLES

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

_VERSION: Final[Any] = django.VERSION
_ROLES: Final = (("delete", "delete"), ("change", "operate"), ("add", "operate"), ("view", "read"))
"""Django's permissions, each with its dashboard role."""


class StoreAdmin(admin.ModelAdmin):
    """A base admin for objects that live in callboard's store instead of a Django table."""

    def role_of(self, user: Any) -> str | None:
        """Return the user's role for this model, or None if they have no permission."""
        return next(
            (
                role
                for permission, role in _ROLES
                if permission in self.opts.default_permissions
                and user.has_perm(f"callboard.{permission}_{self.opts.model_name}")
            ),
            None,
        )

    def sees_arguments(self, user: Any) -> bool:
        """Return True if the user may see job arguments, by the setting WEB_ARGUMENTS as on the dashboard."""
        return ROLES[self.role_of(user) or "read"] >= ROLES[conf.given().get("web_arguments", "read")]

    def has_view_permission(self, request: Any, obj: Any = None) -> bool:
        """Allow viewing to users with any permission on this model."""
        del obj
        return self.role_of(request.user) is not None

    def guarded(self, view: Callable[..., Any], *, cacheable: bool = False) -> Any:
        """Restrict a view to staff, and exempt it from ATOMIC_REQUESTS.

        On SQLite, the store would otherwise wait for the request's own lock.
        """
        found = self.admin_site.admin_view(view, cacheable=cacheable)
        for alias in connections:
            found = transaction.non_atomic_requests(alias)(found)
        return found

    def url(self, page: str, *args: str) -> str:
        """Return the URL of one of this admin's pages."""
        return str(
            reverse(f"admin:callboard_{self.opts.model_name}_{page}", args=args, current_app=self.admin_site.name)
        )

    def answer(self, request: Any, template: str, title: str | None = None, **context: Any) -> Any:
        """Render a page with the admin's layout. No title means the list page."""
        site = request.current_app = self.admin_site.name
        names = capfirst(self.opts.verbose_name_plural)
        above = [
            (gettext("Home"), reverse("admin:index", current_app=site)),
            (self.opts.app_config.verbose_name, reverse("admin:app_list", args=["callboard"], current_app=site)),
        ]
        if title is not None:
            above.append((names, self.url("changelist")))
        return TemplateResponse(
            request,
            f"callboard/{template}.html",
            {
                **self.admin_site.each_context(request),
                "opts": self.opts,
                "listed": _VERSION >= (6, 1),
                "title": title or names,
                "crumbs": [*above, (title or names, "")],
                **context,
            },
        )


def need(*, allowed: bool) -> None:
    """Raise PermissionDenied unless it is allowed."""
    if not allowed:
        raise PermissionDenied


def masks() -> Masks:
    """Return the mask over secrets, as on the dashboard."""
    return Masks(patterns_with(own_masks(conf.given().get("web_masks", ()))), _task_names)


def _task_names(task: str) -> Sequence[str]:
    if registry.find(task) is None:
        callable_names()  # imports the project's tasks
    return local_names(task)
