"""Jobs in the admin: a list to read, one job, and the board."""
# Django has no types:
# mypy: disable-error-code="import-untyped,misc"
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import django
from django.contrib import admin, messages
from django.core.exceptions import PermissionDenied
from django.http import Http404
from django.template.response import TemplateResponse
from django.urls import path, re_path, reverse
from django.views.decorators.csrf import csrf_exempt

import callboard
from callboard.core.errors import QueueError
from callboard.django import conf
from callboard.django.models import Job
from callboard.jobviews import STATES, find, view_of
from callboard.reads.results import unknown
from callboard.web.access import ROLES
from callboard.web.veil import veiled

if TYPE_CHECKING:
    from callboard.core.records import JobRecord
    from callboard.jobviews import JobView

_PAGE: Final = 100
_VERSION: Final[Any] = django.VERSION
_ROLES: Final = (("delete", "delete"), ("change", "operate"), ("view", "read"))
"""Django's permissions for jobs, and what they allow on the board."""


def role_of(user: Any) -> str | None:
    """What somebody may do there; None: nothing."""
    return next((role for permission, role in _ROLES if user.has_perm(f"callboard.{permission}_job")), None)


def _view(record: JobRecord, user: Any) -> JobView:
    """What he may see of it: as on the board, by the setting WEB_ARGUMENTS."""
    sees = ROLES[role_of(user) or "read"] >= ROLES[conf.given().get("web_arguments", "read")]
    return view_of(record if sees else veiled(record))


@admin.register(Job)
class JobAdmin(admin.ModelAdmin):
    """Shows what the store has, whichever it is; orders are given on the board."""

    def get_urls(self) -> list[Any]:
        """Those of the list, of a job, and of the board."""
        view = self.admin_site.admin_view
        return [
            path("", view(self.changelist_view), name="callboard_job_changelist"),
            path("<path:object_id>/change/", view(self.change_view), name="callboard_job_change"),
            path("board/", view(csrf_exempt(self.board_view), cacheable=True), name="callboard_board"),
            re_path(r"^board/(?P<_page>.+)$", view(csrf_exempt(self.board_view), cacheable=True)),
        ]

    def has_add_permission(self, request: Any) -> bool:
        """Programs push jobs."""
        del request
        return False

    def has_change_permission(self, request: Any, obj: Any = None) -> bool:
        """Who may change jobs does so on the board: here they are only shown."""
        del request, obj
        return False

    has_delete_permission = has_change_permission

    def has_view_permission(self, request: Any, obj: Any = None) -> bool:
        """Whoever has a permission for jobs may look."""
        del obj
        return role_of(request.user) is not None

    def changelist_view(self, request: Any, extra_context: Any = None) -> Any:
        """The newest jobs, by state, queue and name."""
        self._may_view(request)
        asked: dict[str, Any] = {name: request.GET.get(name) or None for name in ("state", "queue", "name", "before")}
        records: list[JobRecord] = []
        following = None
        try:
            records, following = find(callboard.driver().store, **asked, tag=None, limit=_PAGE)
        except QueueError as error:
            self.message_user(request, error.message, messages.ERROR)
        jobs = [_view(record, request.user) for record in records]
        newer = {name: value for name, value in asked.items() if value and name != "before"}
        return self._answer(request, "list", title="Jobs", jobs=jobs, asked=asked, states=STATES, newer=newer,
                            following=following, **(extra_context or {}))

    def change_view(self, request: Any, object_id: str, form_url: str = "",
                    extra_context: Any = None) -> Any:
        """One job."""
        del form_url
        self._may_view(request)
        record = callboard.driver().store.job(object_id)
        if record is None:
            raise Http404(unknown(object_id).message)
        job = _view(record, request.user)
        return self._answer(request, "one", title=job.name, job=job, **(extra_context or {}))

    def board_view(self, request: Any, _page: str = "") -> Any:
        """The board, for who may view, change or delete jobs."""
        from callboard.django.board import answer  # noqa: PLC0415 - an extra

        role = role_of(request.user)
        if role is None:
            raise PermissionDenied
        return answer(request, reverse("admin:callboard_board", current_app=self.admin_site.name).rstrip("/"), role)

    def _may_view(self, request: Any) -> None:
        if not self.has_view_or_change_permission(request):
            raise PermissionDenied

    def _answer(self, request: Any, page: str, **context: Any) -> Any:
        site = self.admin_site.name
        above = [("Home", reverse("admin:index", current_app=site)),
                 (self.opts.app_config.verbose_name, reverse("admin:app_list", args=["callboard"], current_app=site))]
        if page != "list":
            above.append(("Jobs", reverse("admin:callboard_job_changelist", current_app=site)))
        return TemplateResponse(request, f"callboard/{page}.html", {
            **self.admin_site.each_context(request), "opts": self.opts, "listed": _VERSION >= (6, 1),
            "crumbs": [*above, (context["title"], "")], **context})
