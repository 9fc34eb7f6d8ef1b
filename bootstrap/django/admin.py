"""Jobs in the Django admin: a read-only list, a detail page and the dashboard. Also registers cron entries."""
# Django has no types:
# mypy: disable-error-code="import-untyped,misc"
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from django.contrib import admin, messages
from django.core.exceptions import PermissionDenied
from django.http import Http404, HttpResponseRedirect
from django.urls import path, re_path, reverse
from django.views.decorators.csrf import csrf_exempt

import callboard
from callboard.core.errors import QueueError
from callboard.core.monitoring.job_filter import filter_of
from callboard.core.scheduling.debounce import find_job
from callboard.django.admin_pages import StoreAdmin, masks, need
from callboard.django.cron_admin import CronEntryAdmin
from callboard.django.models import CronEntry, Job
from callboard.reads.jobs import STATES, find, view_of
from callboard.reads.results import unknown
from callboard.web.redaction import redacted

if TYPE_CHECKING:
    from callboard.core.records import JobRecord
    from callboard.reads.jobs import JobView

_PAGE: Final = 100

admin.site.register(CronEntry, CronEntryAdmin)


@admin.register(Job)
class JobAdmin(StoreAdmin):
    """Read-only pages for the jobs of any store. Changes are made on the dashboard."""

    def get_urls(self) -> list[Any]:
        """Return the URLs of the list, the detail page and the dashboard."""
        board = self.guarded(csrf_exempt(self.board_view), cacheable=True)
        return [
            path("", self.guarded(self.changelist_view), name="callboard_job_changelist"),
            path("<path:object_id>/change/", self.guarded(self.change_view), name="callboard_job_change"),
            path("board/", board, name="callboard_board"),
            re_path(r"^board/(?P<_page>.+)$", board),
        ]

    def has_change_permission(self, request: Any, obj: Any = None) -> bool:
        """Deny changes: only programs push jobs, and users with that permission act on the dashboard."""
        del request, obj
        return False

    has_add_permission = has_delete_permission = has_change_permission

    def changelist_view(self, request: Any, extra_context: Any = None) -> Any:
        """List the newest jobs, filtered by state, queue and name."""
        need(allowed=self.has_view_permission(request))
        asked: dict[str, Any] = {name: request.GET.get(name) or None for name in ("state", "queue", "name", "before")}
        records: list[JobRecord] = []
        following = None
        try:
            store = callboard.connect().store
            conditions = {key: value for key, value in asked.items() if key != "before"}
            wanted = filter_of(conditions, store.store_now_ms, only_reads=True)
            matches, following = find(store, wanted, _PAGE, asked["before"])
            records = [job for job, _ in matches]
        except QueueError as error:
            self.message_user(request, error.message, messages.ERROR)
        jobs = [self._view(record, request.user) for record in records]
        newer = {name: value for name, value in asked.items() if value and name != "before"}
        return self.answer(
            request,
            "list",
            jobs=jobs,
            asked=asked,
            states=STATES,
            newer=newer,
            following=following,
            **(extra_context or {}),
        )

    def change_view(self, request: Any, object_id: str, form_url: str = "", extra_context: Any = None) -> Any:
        """Show one job."""
        del form_url
        need(allowed=self.has_view_permission(request))
        try:
            record = find_job(callboard.connect().store, object_id)
        except QueueError as error:
            self.message_user(request, error.message, messages.ERROR)
            return HttpResponseRedirect(self.url("changelist"))
        if record is None:
            raise Http404(unknown(object_id).message)
        job = self._view(record, request.user)
        arguments = list(job.arguments.items())  # a template would take an argument named `items` for the method
        return self.answer(request, "one", job.name, job=job, arguments=arguments, **(extra_context or {}))

    def board_view(self, request: Any, _page: str = "") -> Any:
        """Serve the dashboard to users who may view, change or delete jobs."""
        from callboard.django.board import answer  # noqa: PLC0415 - an extra

        role = self.role_of(request.user)
        if role is None:
            raise PermissionDenied
        return answer(request, reverse("admin:callboard_board", current_app=self.admin_site.name).rstrip("/"), role)

    def _view(self, record: JobRecord, user: Any) -> JobView:
        return view_of(masks().masked(record) if self.sees_arguments(user) else redacted(record))
