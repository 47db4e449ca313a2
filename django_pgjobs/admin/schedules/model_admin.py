"""The schedule admin: add, edit, pause, resume and run schedules."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from datetime import datetime
from typing import TYPE_CHECKING, Any, ClassVar, Final

from django import forms
from django.conf import settings
from django.contrib import admin, messages
from django.db import models
from django.db.models.functions import Now
from django.http import HttpRequest
from django.urls import NoReverseMatch, reverse
from django.utils import timezone
from django.utils.formats import date_format
from django.utils.html import format_html, format_html_join

from ...conf import get_connection
from ...cron.policies import Overlap
from ...definitions.registry import registry
from ...exceptions import InvalidSchedule, OperationError, PermissionRequired
from ...models import CronSchedule
from ...monitoring.durations import duration, local_time
from ...operations.access.actors import User, has_permission
from ...parsing.durations import find_capital_m
from ...states import FINAL, JobStatus
from ...utils.translation import gettext as _
from ...utils.translation import gettext_lazy, ngettext
from ..common.base import ConfigAdmin, ListPage, may_see_payloads
from ..common.links import NO_PAGE
from ..lazy import views

if TYPE_CHECKING:
    from ...store.monitoring.lists import RunRow

#: How many upcoming and recent scheduled times a schedule's page shows.
_UPCOMING: Final = 10
_RECENT: Final = 20

#: Shown for a missing value.
_NOTHING: Final = "-"

#: What a read-only page shows in place of the fields whose columns would mislead.
_READ_ONLY_SUBSTITUTES: Final = {
    "start_at": "start_date",
    "end_at": "end_date",
    "overlap": "overlap_policy",
}


@admin.register(CronSchedule)
class CronScheduleAdmin(ConfigAdmin, ListPage):
    """Schedules. Those declared in code can be paused and run here, but not edited."""

    list_template = "pgjobs/schedules.html"
    pages: ClassVar[Any] = {"pause": lambda: views.schedule_list.PAUSE.view}
    ordering = ("name", "tenant_id")
    readonly_fields = (
        "state",
        "warnings",
        "last_run",
        "recent",
        "next_run",
        "upcoming",
        "declared_by",
        "created",
    )
    actions = ("pause_schedules", "resume_schedules", "run_schedules")

    def read(self, request: HttpRequest) -> dict[str, Any]:
        """Return the schedules, late ones first."""
        return {
            **views.schedule_list.read_list(request, self.get_queryset(request)),
            "zone": timezone.get_current_timezone_name(),
            "may_pause": self.has_pause_permission(request),
            "may_run": self.has_run_permission(request),
            "may_add": self.has_add_permission(request),
        }

    def get_fields(self, request: HttpRequest, obj: Any = None) -> Any:
        """Return the fields. The payload requires the permission to view payloads."""
        # A new schedule has no state or runs to show yet.
        status = list(self.readonly_fields) if obj else []
        if "warnings" in status and not views.schedule_warnings.list_schedule_warnings(obj):
            status.remove("warnings")
        fields = [*status, *views.schedule_forms.ScheduleForm.Meta.fields]
        if obj and not self.has_change_permission(request, obj):
            fields = [_READ_ONLY_SUBSTITUTES.get(name, name) for name in fields]
        if may_see_payloads(request):
            return fields
        return [name for name in fields if name != "payload"]

    def get_form(
        self, request: HttpRequest, obj: Any = None, change: bool = False, **kwargs: Any
    ) -> Any:
        """Set the user on the form class. That is safe, because each request gets a new class."""
        if self.form is forms.ModelForm:
            # Not a class attribute, which every process would import.
            self.form = views.schedule_forms.ScheduleForm
        form = super().get_form(request, obj, change, **kwargs)
        form.actor = request.user
        return form

    def render_change_form(
        self, request: HttpRequest, context: dict[str, Any], *args: Any, **kwargs: Any
    ) -> Any:
        """Suggest the declared jobs, and hide the tenant field on a site without tenants."""
        context["suggestions"] = sorted(job.name for job in registry if not job.is_foreign)
        form = context["adminform"].form
        is_unused = "tenant_id" in form.fields and form["tenant_id"].value() in {0, "0"}
        if is_unused and not views.tenancy.shows_tenants(request):
            form.fields["tenant_id"].widget = forms.HiddenInput()
        return super().render_change_form(request, context, *args, **kwargs)

    def get_changeform_initial_data(self, request: HttpRequest) -> dict[str, Any]:
        return {"timezone": settings.TIME_ZONE, **super().get_changeform_initial_data(request)}

    # Permissions

    def has_add_permission(self, request: HttpRequest) -> bool:
        """Also require the permission to run schedules, because a schedule can run any job."""
        return super().has_add_permission(request) and self.has_run_permission(request)

    def has_change_permission(self, request: HttpRequest, obj: Any = None) -> bool:
        """Also require the permission to run schedules. Those declared in code are read-only."""
        may_change = super().has_change_permission(request, obj)
        # ``owner`` names the codebase that declares a schedule.
        is_declared = bool(obj and obj.owner)
        return may_change and self.has_run_permission(request) and not is_declared

    def has_delete_permission(self, request: HttpRequest, obj: Any = None) -> bool:
        """Forbid deleting a schedule declared in code: the next deploy would restore it."""
        is_declared = obj is not None and obj.owner and obj.removed_at is None
        return super().has_delete_permission(request, obj) and not is_declared

    def has_pause_permission(self, request: HttpRequest) -> bool:
        """Return whether the user may pause and resume schedules."""
        return has_permission(request.user, views.schedules.PAUSE_SCHEDULE)

    def has_run_permission(self, request: HttpRequest) -> bool:
        """Return whether the user may run schedules manually."""
        return has_permission(request.user, views.schedules.RUN_SCHEDULE)

    # Columns

    @admin.display(description=gettext_lazy("state"))
    def state(self, schedule: CronSchedule) -> str:
        """Return "active", or the reason why the schedule does not fire."""
        if schedule.removed_at is not None:
            return _("removed from code")
        if not schedule.enabled:
            return _("paused")
        if schedule.has_ended:
            return _("ended")
        return schedule.problem or _("active")

    @admin.display(description=gettext_lazy("Start date"))
    def start_date(self, schedule: CronSchedule) -> str:
        """Return the start, in the schedule's time zone."""
        return _with_zone(views.upcoming.local_dates(schedule)[0])

    @admin.display(description=gettext_lazy("End date"))
    def end_date(self, schedule: CronSchedule) -> str:
        """Return the end, in the schedule's time zone."""
        return _with_zone(views.upcoming.local_dates(schedule)[1])

    @admin.display(description=gettext_lazy("if the previous job is unfinished"))
    def overlap_policy(self, schedule: CronSchedule) -> str:
        """Return the choice that the form would show."""
        if schedule.one_at_a_time:
            return str(views.schedule_forms.ONE_AT_A_TIME)
        return str(Overlap(schedule.overlap).label)

    @admin.display(description=gettext_lazy("warnings"))
    def warnings(self, schedule: CronSchedule) -> str:
        """Return the reasons why the schedule may not do what was intended."""
        return format_html_join(
            "",
            '<div class="pg-alarm">{}</div>',
            zip(views.schedule_warnings.list_schedule_warnings(schedule)),
        )

    @admin.display(description=gettext_lazy("declared by"))
    def declared_by(self, schedule: CronSchedule) -> str:
        """Return the codebase that declares the schedule."""
        return schedule.owner or _NOTHING

    @admin.display(description=gettext_lazy("created at"))
    def created(self, schedule: CronSchedule) -> str:
        """Return when the schedule was created."""
        return _local_with_zone(schedule.created_at)

    @admin.display(description=gettext_lazy("last run"))
    def last_run(self, schedule: CronSchedule) -> str:
        """Return when the schedule last enqueued a job."""
        return _local_with_zone(schedule.last_run_at)

    @admin.display(description=gettext_lazy("next run"))
    def next_run(self, schedule: CronSchedule) -> str:
        """Return when the schedule is due next."""
        if not views.upcoming.is_active(schedule):
            return _NOTHING
        return _local_with_zone(schedule.next_run_at)

    @admin.display(description=gettext_lazy("upcoming runs"))
    def upcoming(self, schedule: CronSchedule) -> str:
        """Return the next scheduled times, with notes about DST changes."""
        if not views.upcoming.is_active(schedule):
            return _NOTHING
        try:
            slots = views.upcoming.list_upcoming(schedule, _UPCOMING)
        except InvalidSchedule as error:
            return str(error)
        lines = ((date_format(slot.at, "D Y-m-d H:i:s T"), slot.note) for slot in slots)
        return _lines(lines) or _NOTHING

    @admin.display(description=gettext_lazy("recent runs"))
    def recent(self, schedule: CronSchedule) -> str:
        """Return the latest scheduled times, each with its job."""
        runs = views.monitoring_lists.list_runs(get_connection(), [schedule.pk], limit=_RECENT)
        return _lines((_local_with_zone(run.slot_at), self._link(run)) for run in runs) or _NOTHING

    def _link(self, run: RunRow) -> str:
        if run.status is None or run.is_deleted:
            return _describe_run(run)
        model = "completedjob" if run.status in FINAL else "activejob"
        try:
            url = reverse(
                f"{self.admin_site.name}:django_pgjobs_{model}_change", args=[run.job_id]
            )
        except NoReverseMatch:
            url = NO_PAGE
        facts = [
            duration(run.took) if run.took else "",
            views.markup.short_class_name(run.error_class),
        ]
        return format_html('<a href="{}">{}</a> {}', url, _describe_run(run), " ".join(facts))

    # Saving

    def save_model(self, request: HttpRequest, obj: Any, form: Any, change: bool) -> None:
        """Save the schedule, and warn of likely mistakes."""
        is_pause = change and not obj.enabled and "enabled" in form.changed_data
        if is_pause:
            # A paused schedule has no next run. A trigger handles the other changes.
            obj.active_since = Now()
            obj.next_run_at = None
        # The form shows the keys in jsonb's order, so unchanged arguments keep the stored one.
        stored = type(obj).objects.using(obj._state.db).filter(pk=obj.pk)
        is_same = change and obj.payload == stored.values_list("payload", flat=True).first()
        super().save_model(request, obj, form, change)
        if not is_same:
            views.schedule_columns.keep_key_order(obj, obj.payload)
        if mistake := find_capital_m(form.data.get("cron_expression", "")):
            self.message_user(request, mistake.translated, messages.WARNING)
        for warning in [
            *views.schedule_warnings.list_schedule_warnings(obj),
            *_warn_of_no_runs(obj),
        ]:
            self.message_user(request, warning, messages.WARNING)
        if is_pause:
            views.waiting_runs.warn_of_waiting_runs(self, request, [obj])

    def delete_model(self, request: HttpRequest, obj: Any) -> None:
        """Delete the schedule, and warn of its runs that still wait."""
        views.waiting_runs.warn_of_waiting_runs(self, request, [obj])
        super().delete_model(request, obj)

    def written_fields(self, form: Any) -> list[str]:
        fields = super().written_fields(form)
        if "enabled" in fields and not form.instance.enabled:
            fields += ["active_since", "next_run_at"]
        if "overlap" in fields:
            fields.append("one_at_a_time")
        if {"payload", "job_name", "tenant_id"} & set(fields):
            fields += ["payload", "payload_version"]
        return fields

    # Actions

    @admin.action(description=gettext_lazy("Pause selected schedules"), permissions=["pause"])
    def pause_schedules(self, request: HttpRequest, queryset: models.QuerySet[Any]) -> None:
        count = self._apply(request, queryset, views.schedules.pause_schedule, _("Paused."))
        text = ngettext("Paused %(count)d schedule.", "Paused %(count)d schedules.", count)
        self._report(request, text, count)
        views.waiting_runs.warn_of_waiting_runs(self, request, list(queryset))

    @admin.action(description=gettext_lazy("Resume selected schedules"), permissions=["pause"])
    def resume_schedules(self, request: HttpRequest, queryset: models.QuerySet[Any]) -> None:
        count = self._apply(request, queryset, views.schedules.resume_schedule, _("Resumed."))
        text = ngettext("Resumed %(count)d schedule.", "Resumed %(count)d schedules.", count)
        self._report(request, text, count)

    @admin.action(description=gettext_lazy("Run selected schedules now"), permissions=["run"])
    def run_schedules(self, request: HttpRequest, queryset: models.QuerySet[Any]) -> None:
        count = self._apply(request, queryset, views.schedules.run_schedule, _("Run manually."))
        text = ngettext("Ran %(count)d schedule.", "Ran %(count)d schedules.", count)
        self._report(request, text, count)

    def _apply(
        self,
        request: HttpRequest,
        queryset: models.QuerySet[Any],
        operation: Callable[[User, int], object],
        log_message: str,
    ) -> int:
        """Apply an operation to each schedule. Log and count those that it has affected."""
        count = 0
        # Lock the rows in the same order as migrate does.
        for schedule in queryset.order_by("pk"):
            try:
                is_done = operation(request.user, schedule.pk)
            except PermissionRequired:
                raise
            except OperationError as error:
                self.message_user(request, str(error), messages.WARNING)
                continue
            if is_done:
                self.log_change(request, schedule, log_message)
                count += 1
        return count

    def _report(self, request: HttpRequest, text: str, count: int) -> None:
        level = messages.SUCCESS if count else messages.INFO
        self.message_user(request, text % {"count": count}, level)


def _warn_of_no_runs(schedule: CronSchedule) -> list[str]:
    if warnings := views.schedule_dates.warn_of_past_end(schedule.dates[1]):
        return warnings
    if schedule.end_at is None or views.upcoming.list_upcoming(schedule, 1):
        return []
    return [_("No scheduled time is left before the end date, so the schedule will not run.")]


def _with_zone(instant: datetime | None) -> str:
    return _NOTHING if instant is None else date_format(instant, "Y-m-d H:i:s T")


def _local_with_zone(instant: datetime | None) -> str:
    """Format a time with its zone, because the upcoming runs are in that of the schedule."""
    return _with_zone(instant and local_time(instant))


def _lines(pairs: Iterable[tuple[object, object]]) -> str:
    return format_html_join("", "<div>{} {}</div>", pairs)


def _describe_run(record: RunRow) -> str:
    if record.job_id is None:
        return _("skipped because the previous job had not finished")
    status = JobStatus(record.status).label if record.status else _("deleted")
    text = _("job #%(id)d: %(status)s") % {"id": record.job_id, "status": status}
    return _("%(run)s (manual run)") % {"run": text} if record.kind == "manual" else text
