"""Cron entries in the admin. Staff can edit its own entries, and can pause and run those defined in code too."""
# Django has no types:
# mypy: disable-error-code="import-untyped,misc"
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

from contextlib import contextmanager
from dataclasses import replace
from datetime import UTC, datetime
from functools import wraps
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from django import forms
from django.conf import settings
from django.contrib import messages
from django.contrib.admin.helpers import AdminForm
from django.contrib.admin.utils import quote, unquote
from django.forms.fields import InvalidJSONInput
from django.http import HttpResponseRedirect
from django.urls import path
from django.utils.text import capfirst
from django.utils.translation import gettext, gettext_lazy
from django.views.decorators.http import require_POST

import callboard
from callboard.control.commands import carry_out, entry_saved
from callboard.core.celery_broker.names import ADMIN_JOB
from callboard.core.checks import name_of
from callboard.core.errors import CodecError, InvalidArgument, InvalidSchedule, NotFound, QueueError, UsageError
from callboard.core.kv.values import NUMBER_MAX
from callboard.core.messages import PauseSchedule, RemoveSchedule, RunSchedule
from callboard.core.monitoring.previews import MASK, has_mask
from callboard.core.scheduling.cron import LINE_MAX, check_steps, next_after, parse, split_zone, zone
from callboard.core.scheduling.cron_description import in_words
from callboard.core.scheduling.cron_reads import read_schedules, upcoming_schedules
from callboard.core.scheduling.schedule import DEFAULT_WINDOW_S, last_run
from callboard.core.scheduling.stored_cron import save_schedule, set_schedule_paused
from callboard.django.admin_pages import StoreAdmin, masks, need
from callboard.django.cron_calls import CronCall, call_of, callable_names, job_for, row_for
from callboard.django.models import CronEntry
from callboard.pushes.cron_entries import with_name
from callboard.pushes.job_template import new_job_id

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Generator, Sequence

    from callboard.core.records import NewJob, ScheduleRow

PROGRAM: Final = "django-admin"
"""The program that owns admin-made entries. No node has this name, so no node's start removes them."""
PREFIX: Final = "admin:"
"""The prefix of their names. These contain no @, so they never collide with generated names."""
_NAME_MAX: Final = 100
_PAGE: Final = 100
_AREA: Final = {"rows": 2, "class": "vLargeTextField"}
_ACTIONS: Final = {"run": gettext_lazy("Run now"), "off": gettext_lazy("Switch off"), "on": gettext_lazy("Switch on")}
_HEADS: Final = (
    gettext_lazy("name"),
    gettext_lazy("job"),
    gettext_lazy("Cron expression"),
    gettext_lazy("active"),
    gettext_lazy("Last run"),
    gettext_lazy("Next run"),
    gettext_lazy("Made in"),
)


@contextmanager
def _translated_errors() -> Generator[None]:
    """Turn a UsageError into a form validation error."""
    try:
        yield
    except UsageError as error:
        raise forms.ValidationError(capfirst(error.message)) from error


class _Json(forms.JSONField):
    """An optional JSON field restricted to one type."""

    def __init__(self, kind: type, example: str, label: Any) -> None:
        super().__init__(label=label, required=False, help_text=f"JSON: {example}", widget=forms.Textarea(_AREA))
        self._kind, self._example = kind, example

    def clean(self, value: Any) -> Any:
        try:
            found = super().clean(value)
        except (RecursionError, ValueError) as error:  # nested too deeply, or a number with thousands of digits
            raise forms.ValidationError(self.error_messages["invalid"]) from error
        if found is not None and not isinstance(found, self._kind):
            raise forms.ValidationError(gettext("Write it like this: %s") % self._example)
        return found or self._kind()

    def bound_data(self, data: Any, initial: Any) -> Any:
        """Return the input exactly as it was typed."""
        del initial
        return InvalidJSONInput(data or "")

    def prepare_value(self, value: Any) -> Any:
        return super().prepare_value(value) if value else ""


class EntryForm(forms.Form):
    """A form for a cron entry. After validation, `row` is the entry to store."""

    required_css_class = "required"
    row: ScheduleRow

    name = forms.SlugField(label=capfirst(gettext_lazy("name")), max_length=_NAME_MAX)
    job = forms.ChoiceField(label=capfirst(gettext_lazy("job")))
    cron = forms.CharField(
        label=gettext_lazy("Cron expression"),
        max_length=LINE_MAX,
        help_text=gettext_lazy(
            "Minute, hour, day of month, month, day of week: 0 9 * * MON-FRI. Or @daily, or @every 90m."
        ),
    )
    timezone = forms.CharField(
        label=gettext_lazy("Time zone"), max_length=_NAME_MAX, initial=lambda: settings.TIME_ZONE or "UTC"
    )
    args = _Json(list, '[1, "a"]', gettext_lazy("Arguments"))
    kwargs = _Json(dict, '{"days": 30}', gettext_lazy("Keyword arguments"))
    queue = forms.CharField(label=gettext_lazy("Queue"), required=False, help_text=gettext_lazy("Default: the job's."))
    missed = forms.ChoiceField(
        label=gettext_lazy("If no node ran at the time"),
        initial="once",
        choices=[
            ("once", gettext_lazy("run once, late")),
            ("all", gettext_lazy("make up for all runs of a day")),
            ("skip", gettext_lazy("skip it")),
        ],
    )
    enabled = forms.BooleanField(label=capfirst(gettext_lazy("active")), required=False, initial=True)

    def __init__(
        self,
        data: Any,
        jobs: Sequence[str],
        taken: Collection[str] = (),
        entry: Shown | None = None,
    ) -> None:
        """Create the form for a new entry or for an existing one whose name is fixed.

        Args:
            data: The posted data, or None for an unbound form.
            jobs: The job names to choose from.
            taken: Names that a new entry can't have.
            entry: The existing entry.
        """
        super().__init__(data, initial=entry and initial_of(entry.row, entry.call))
        self._taken = taken
        self._named_zone: str | None = None
        self._stored = entry.row.job if entry else None
        self._unmasked = entry.unmasked if entry else None
        if entry and entry.row.job.name == ADMIN_JOB:
            jobs = [entry.call.job, *jobs]
        self.fields["job"].choices = [("", "---------"), *((name, name) for name in jobs)]
        self.fields["name"].disabled = entry is not None

    def clean_name(self) -> str:
        """Add the prefix to the name, and check that it is free."""
        name = f"{PREFIX}{self.cleaned_data['name']}"
        if name in self._taken:
            raise forms.ValidationError(
                gettext("%(model_name)s with this %(field_label)s already exists.")
                % {"model_name": capfirst(gettext("cron entry")), "field_label": self.fields["name"].label}
            )
        return name

    def clean_cron(self) -> str:
        """Validate the cron expression and return its stored form."""
        with _translated_errors():
            self._named_zone, line = split_zone(self.cleaned_data["cron"])
            return parse(line, self._named_zone or "UTC").line

    def clean_timezone(self) -> str:
        """Validate the IANA time zone. One at the start of the expression comes first, as this field has a default."""
        name: str = self._named_zone or self.cleaned_data["timezone"]
        with _translated_errors():
            zone(name)
        return name

    def clean_queue(self) -> str:
        """Validate the queue name, which may be empty."""
        name: str = self.cleaned_data["queue"]
        with _translated_errors():
            return name and name_of(name, "a queue's name")

    def clean(self) -> Any:
        """Make the entry."""
        if self.errors:
            return
        fields = self.cleaned_data
        with _translated_errors():
            expression = parse(fields["cron"], fields["timezone"])
            if fields["cron"] != self.initial.get("cron"):  # a stored entry can be paused whatever its steps are
                check_steps(expression)
            call = CronCall(fields["job"], fields["args"], fields["kwargs"], fields["queue"])
            row = with_name(row_for(call, self._job_for(call)), fields["name"])
        self.row = row._replace(
            cron=fields["cron"],
            timezone=fields["timezone"],
            missed=fields["missed"],
            window_s=DEFAULT_WINDOW_S[fields["missed"]],
            program=PROGRAM,
            paused=not fields["enabled"],
        )

    def _job_for(self, call: CronCall) -> NewJob:
        """Return the entry's job, with the stored secrets where the form still has MASK."""
        stored = self._unmasked
        if stored is None:
            return job_for(call, self._stored)
        # Another job could take a secret under a name that is not masked.
        shown = [self.initial["args"], self.initial["kwargs"]] if call.job == stored.job else None
        args, kwargs = _with_secrets([call.args, call.kwargs], shown, [stored.args, stored.kwargs])
        if (args, kwargs) == (call.args, call.kwargs):
            return job_for(call, self._stored)
        try:
            return job_for(call._replace(args=args, kwargs=kwargs), self._stored)
        except UsageError as error:
            raise forms.ValidationError(misfit_message()) from error


def misfit_message() -> str:
    """Return the text that replaces an error which might quote a secret."""
    return str(gettext("The arguments don't fit the job. To see why, type the masked values again and save."))


def _with_secrets(typed: Any, shown: Any, stored: Any) -> Any:
    """Return `typed` with each MASK replaced by the stored value. Raises ValidationError for one that has moved."""
    if isinstance(typed, str) and has_mask(typed):
        if shown != typed:  # also a changed address: it would send the password elsewhere
            raise forms.ValidationError(gettext("Type the value in place of %s: its job or place has changed.") % MASK)
        return stored
    if isinstance(typed, dict):
        shown, stored = (shown, stored) if isinstance(shown, dict) else ({}, {})
        return {key: _with_secrets(part, shown.get(key), stored.get(key)) for key, part in typed.items()}
    if isinstance(typed, list):
        if not isinstance(shown, list) or len(shown) != len(typed) or _has_moved(typed, shown):
            shown = stored = [None] * len(typed)
        return list(map(_with_secrets, typed, shown, stored, strict=False))
    return typed


def _has_moved(typed: list[Any], shown: list[Any]) -> bool:
    """Return whether entries of a list were reordered, so that one would get the secret of another."""
    return any(
        new != old and isinstance(new, dict | list) and new in shown for new, old in zip(typed, shown, strict=True)
    )


def is_from_admin(row: ScheduleRow) -> bool:
    """Return True if the entry was made in the admin."""
    return row.program == PROGRAM and row.name.startswith(PREFIX)


def initial_of(row: ScheduleRow, call: CronCall) -> dict[str, Any]:
    """Return the form's initial values for an entry."""
    return {
        "name": row.name.removeprefix(PREFIX),
        "cron": row.cron,
        "timezone": row.timezone,
        "missed": row.missed,
        "enabled": not row.paused,
        **call._asdict(),
    }


class Shown(NamedTuple):
    """A cron entry prepared for display.

    Attributes:
        own: True if it was made in the admin.
        trouble: A known problem with the entry, or empty.
        unmasked: The call with its secrets, for the form only. None if it has no secrets.
    """

    row: ScheduleRow
    call: CronCall
    own: bool
    words: str
    last: datetime | None
    coming: datetime | None
    trouble: str
    unmasked: CronCall | None


def _shown(row: ScheduleRow, jobs: Collection[str], now_ms: int) -> Shown:
    """Prepare a row for display, even if another version wrote it or it is encrypted with an unknown key."""
    call, words, next_ms, trouble = CronCall(row.job.name, [], {}, row.job.queue), "", None, row.unreadable
    if not trouble:
        try:
            next_ms = None if row.paused else next_after(parse(row.cron, row.timezone), max(row.last_tick_ms, now_ms))
            words, call = in_words(row.cron), call_of(row.job)
        except (CodecError, InvalidSchedule) as error:
            trouble = error.message
    unmasked = call_of(row.job) if masks().mask_call(call.job, call._asdict()) else None
    if not trouble and is_from_admin(row):
        trouble = _misfit(row, unmasked or call, jobs, secret=unmasked is not None)
    if row.own_options is not None and "queue" not in row.own_options:  # so that to save the form does not fix it
        call, unmasked = call._replace(queue=""), unmasked and unmasked._replace(queue="")
    run = last_run(row)
    return Shown(row, call, is_from_admin(row), words, _at(run and run[0]), _at(next_ms), trouble, unmasked)


def _misfit(row: ScheduleRow, call: CronCall, jobs: Collection[str], *, secret: bool) -> str:
    """Describe how an entry no longer matches its job's code after a deploy, or return ""."""
    if row.job.name == ADMIN_JOB:  # only Celery's workers know its task
        return ""
    if call.job not in jobs:
        return str(gettext("The project has no job %s any more.")) % call.job
    try:
        same = replace(job_for(call), id=row.job.id) == row.job
    except QueueError as error:
        return misfit_message() if secret else error.message
    if same or row.own_options is not None:
        return ""
    return str(gettext("The job has other options in the code now. Save the entry to apply them."))


def _at(ms: int | None) -> datetime | None:
    return None if ms is None else datetime.fromtimestamp(ms / 1000, UTC)


def _row(object_id: str) -> ScheduleRow:
    """Read the entry for an admin object id. Raises NotFound."""
    name = unquote(object_id)
    for row in read_schedules(callboard.connect().store, [name]):
        return row
    raise NotFound(
        gettext("%(name)s with ID “%(key)s” doesn’t exist. Perhaps it was deleted?")  # noqa: RUF001 - Django's
        % {"name": gettext("cron entry"), "key": name}
    )


def _write(row: ScheduleRow, by: str) -> None:
    """Create or replace an entry. A paused one is paused first, so that it never fires in its new form."""
    store = callboard.connect().store
    was = read_schedules(store, [row.name])
    if row.paused:
        set_schedule_paused(store, row.name, paused=True)
    save_schedule(store, row)
    set_schedule_paused(store, row.name, paused=row.paused)
    entry_saved(store, row, was, by)


class CronEntryAdmin(StoreAdmin):
    """The admin for the store's cron entries. The leader fires what is saved here."""

    def get_urls(self) -> list[Any]:
        """Return the URLs, under the names that the admin's own pages link to."""
        views = (
            ("", self.changelist_view, "changelist"),
            ("add/", self.add_view, "add"),
            ("act/", require_POST(self.action_view), "act"),
            ("<path:object_id>/change/", self.change_view, "change"),
            ("<path:object_id>/delete/", self.delete_view, "delete"),
        )
        return [
            path(route, self.guarded(self._showing_errors(view)), name=f"callboard_cronentry_{name}")
            for route, view, name in views
        ]

    def _showing_errors(self, view: Callable[..., Any]) -> Callable[..., Any]:
        """Wrap a view so that store errors and outages appear as a message above the list."""

        @wraps(view)
        def wrapper(request: Any, **named: str) -> Any:
            try:
                return view(request, **named)
            except QueueError as error:
                return self._back(request, error.message, messages.ERROR)

        return wrapper

    def _back(self, request: Any, text: str, level: int = messages.SUCCESS) -> Any:
        self.message_user(request, text, level)
        return HttpResponseRedirect(self.url("changelist"))

    def changelist_view(self, request: Any, extra_context: Any = None) -> Any:
        """List a page of the store's entries: those that run next."""
        need(allowed=self.has_view_permission(request))
        entries: list[tuple[Shown, str]] = []
        typed, later = request.GET.get("from", "")[:20], None
        try:
            store, jobs = callboard.connect().store, set(callable_names())
            now_ms = store.store_now_ms()
            rows, later = upcoming_schedules(store, _PAGE, min(int(typed), NUMBER_MAX) if typed.isdecimal() else 0)
            entries = [
                (self._redacted(request, _shown(row, jobs, now_ms)), self.url("change", quote(row.name)))
                for row in sorted(rows, key=lambda row: row.name)
            ]
        except QueueError as error:
            self.message_user(request, error.message, messages.ERROR)
        return self.answer(
            request,
            "entries",
            entries=entries,
            later=later and str(later),
            heads=_HEADS,
            may_add=self.has_add_permission(request),
            actions=list(_ACTIONS.items()) if self.has_change_permission(request) else [],
            **(extra_context or {}),
        )

    def _redacted(self, request: Any, shown: Shown) -> Shown:
        """Hide arguments, and errors that may quote them, from users who may not see them."""
        if self.sees_arguments(request.user):
            return shown
        return shown._replace(call=shown.call._replace(args=[], kwargs={}), trouble=shown.trouble and gettext("Error"))

    def add_view(self, request: Any, form_url: str = "", extra_context: Any = None) -> Any:
        """Add an entry."""
        del form_url
        need(allowed=self.has_add_permission(request))
        name = PREFIX + request.POST.get("name", "").strip()[:_NAME_MAX]
        taken = {row.name for row in read_schedules(callboard.connect().store, [name] if name.isprintable() else [])}
        form = EntryForm(request.POST if request.method == "POST" else None, callable_names(), taken)
        if self._saved(request, form):
            self.log_addition(request, CronEntry(form.row.name), [{"added": {}}])
            return self._back(
                request,
                gettext("The {name} “{obj}” was added successfully.").format(
                    name=self.opts.verbose_name, obj=form.row.name
                ),
            )
        return self._form(request, gettext("Add %s") % self.opts.verbose_name, form, **(extra_context or {}))

    def change_view(self, request: Any, object_id: str, form_url: str = "", extra_context: Any = None) -> Any:
        """Show one entry: as a form if it was made in the admin and the user may change it."""
        del form_url
        need(allowed=self.has_view_permission(request))
        row, jobs = _row(object_id), callable_names()
        shown = self._redacted(request, _shown(row, jobs, callboard.connect().store.store_now_ms()))
        context = {
            "entry": shown,
            "actions": list(_ACTIONS.items()) if self.has_change_permission(request) else [],
            "deleting": shown.own and self.has_delete_permission(request) and self.url("delete", object_id),
            **(extra_context or {}),
        }
        if not (shown.own and self.has_change_permission(request) and self.sees_arguments(request.user)):
            need(allowed=request.method != "POST")
            return self.answer(request, "entry", row.name, **context)
        form = EntryForm(request.POST if request.method == "POST" else None, jobs, entry=shown)
        if self._saved(request, form):
            self.log_change(request, CronEntry(row.name), self.construct_change_message(request, form, None))
            return self._back(
                request,
                gettext("The {name} “{obj}” was changed successfully.").format(
                    name=self.opts.verbose_name, obj=row.name
                ),
            )
        return self._form(request, gettext("Change %s") % self.opts.verbose_name, form, **context)

    def _saved(self, request: Any, form: EntryForm) -> bool:
        """Save a valid form, and return True on success. Store errors are shown on the form, so no input is lost."""
        if not form.is_valid():
            return False
        try:
            _write(form.row, request.user.get_username())
        except QueueError as error:
            form.add_error(None, error.message)
        return not form.errors

    def _form(self, request: Any, title: str, form: EntryForm, **context: Any) -> Any:
        return self.answer(
            request,
            "entry",
            title,
            form=form,
            fieldsets=AdminForm(form, [(None, {"fields": list(form.fields)})], {}),
            **context,
        )

    def delete_view(self, request: Any, object_id: str, extra_context: Any = None) -> Any:
        """Ask for confirmation, then remove an entry that was made in the admin."""
        need(allowed=self.has_delete_permission(request))
        row = _row(object_id)
        if not is_from_admin(row):
            raise InvalidArgument(gettext("A program writes %s, and would bring it back: switch it off.") % row.name)
        if request.method != "POST":
            return self.answer(
                request,
                "entry_delete",
                gettext("Delete"),
                name=row.name,
                back=self.url("change", object_id),
                **(extra_context or {}),
            )
        carry_out(callboard.connect().store, RemoveSchedule(row.name), by=request.user.get_username())
        self.log_deletions(request, [CronEntry(row.name)])
        return self._back(
            request,
            gettext("The %(name)s “%(obj)s” was deleted successfully.")
            % {"name": self.opts.verbose_name, "obj": row.name},
        )

    def action_view(self, request: Any) -> Any:
        """Run, pause or resume the selected entries."""
        need(allowed=self.has_change_permission(request))
        action, names = request.POST.get("action"), request.POST.getlist("entry")
        if action not in _ACTIONS:
            return self._back(request, gettext("No action selected."), messages.WARNING)
        if not names:
            return self._back(
                request,
                gettext("Items must be selected in order to perform actions on them. No items have been changed."),
                messages.WARNING,
            )
        for row in [_row(quote(name)) for name in dict.fromkeys(names)]:
            self._apply(request, action, row)
        return HttpResponseRedirect(self.url("changelist"))

    def _apply(self, request: Any, action: str, row: ScheduleRow) -> None:
        store = callboard.connect().store
        if action == "run":
            done = carry_out(store, RunSchedule(row.name, job_id := new_job_id()), by=request.user.get_username())
            if done.holder:
                self.message_user(request, done.text, messages.WARNING)
                return
            text = gettext("“%(name)s” has pushed the job %(id)s.") % {"name": row.name, "id": job_id}
        else:
            carry_out(store, PauseSchedule(row.name, paused=action == "off"), by=request.user.get_username())
            text = f"“{row.name}”: {gettext('Disabled') if action == 'off' else gettext('Enabled')}."
        self.log_change(request, CronEntry(row.name), text)
        self.message_user(request, text, messages.SUCCESS)
        if action == "off" and not is_from_admin(row):
            self.message_user(
                request,
                gettext(
                    "It stays off through deploys, unless the code gives it another name or "
                    "cron expression: that makes a new entry."
                ),
                messages.WARNING,
            )
