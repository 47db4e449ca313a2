"""Model of cron schedules."""

from __future__ import annotations

from datetime import datetime, timedelta

from django.db import models
from django.db.models.functions import Now
from django.utils.timezone import get_default_timezone

from ..cron.policies import NEVER, CatchUp, Overlap
from ..fields import IntervalField, tenant_id_field
from ..utils.translation import gettext_lazy as _
from .maintained import MaintainedModel
from .manager import JobDatabaseManager


class CronSchedule(MaintainedModel):
    """A schedule, which enqueues its job whenever a cron expression is due.

    After any change to its times, it fires only from then on. Unlike ``save()`` and ``update()``,
    ``put_schedule()`` also validates the change, encrypts the arguments and writes the audit log.
    """

    id = models.BigAutoField(_("id"), primary_key=True)
    name = models.TextField(_("name"))
    job_name = models.TextField(_("job"))
    cron_expression = models.TextField(_("cron expression"))
    timezone = models.TextField(_("time zone"), default="UTC")
    tenant_id = tenant_id_field(_("tenant"), default=0, help_text=_("0 for none."))
    queue_name = models.TextField(
        _("queue"), default="", blank=True, help_text=_("Defaults to the job's setting.")
    )
    priority = models.SmallIntegerField(
        _("priority"), null=True, blank=True, help_text=_("Defaults to the job's setting.")
    )
    max_attempts = models.IntegerField(
        _("max attempts"), null=True, blank=True, help_text=_("Defaults to the job's setting.")
    )
    payload = models.JSONField(_("payload"), default=dict, blank=True)
    payload_version = models.SmallIntegerField(_("payload version"), default=1)
    catch_up = models.TextField(
        _("missed runs"), choices=CatchUp.choices, default=CatchUp.SKIP.value
    )
    catch_up_limit = models.IntegerField(
        _("max missed runs"),
        default=100,
        help_text=_("How many missed runs to enqueue or list in the job's meta, 1 to 1000."),
    )
    overlap = models.TextField(
        _("if the previous job is unfinished"),
        choices=Overlap.choices,
        default=Overlap.ALLOW.value,
    )
    jitter = IntervalField(
        _("jitter"),
        default=timedelta(0),
        help_text=_("Delay each job by up to this long. At most one day."),
    )
    expires = IntervalField(
        _("expires"),
        null=True,
        blank=True,
        help_text=_(
            "Cancel a job that has not started this long after it is due. Empty for never."
        ),
    )
    enabled = models.BooleanField(_("enabled"), default=True)
    owner = models.TextField(_("declared by"), default="", blank=True, editable=False)
    removed_at = models.DateTimeField(
        _("removed from code at"), null=True, blank=True, editable=False
    )
    active_since = models.DateTimeField(_("active since"), db_default=Now(), editable=False)
    last_slot_at = models.DateTimeField(
        _("last scheduled time"), null=True, blank=True, editable=False
    )
    next_run_at = models.DateTimeField(_("next run at"), null=True, blank=True, editable=False)
    queued_slot_at = models.DateTimeField(_("queued run"), null=True, blank=True, editable=False)
    last_run_at = models.DateTimeField(_("last run at"), null=True, blank=True, editable=False)
    last_job_id = models.BigIntegerField(_("last job"), null=True, blank=True, editable=False)
    problem = models.TextField(_("problem"), default="", blank=True, editable=False)
    created_at = models.DateTimeField(_("created at"), db_default=Now(), editable=False)
    start_at = models.DateTimeField(_("start"), null=True, blank=True)
    end_at = models.DateTimeField(_("end"), null=True, blank=True)
    one_at_a_time = models.BooleanField(_("one run at a time"), null=True, blank=True)

    objects = JobDatabaseManager()

    class Meta:
        db_table = "cron_schedules"
        verbose_name = _("schedule")
        verbose_name_plural = _("schedules")
        constraints = (
            models.UniqueConstraint(fields=("name", "tenant_id"), name="cron_schedules_name"),
        )
        permissions = (
            ("pause_schedule", _("Can pause and resume schedules")),
            ("run_schedule", _("Can run schedules manually")),
        )

    def __str__(self) -> str:
        return self.name

    @property
    def dates(self) -> tuple[datetime | None, datetime | None]:
        """``start_at`` and ``end_at`` as aware datetimes, even without ``USE_TZ``."""
        return _aware(self.start_at), _aware(self.end_at)

    @property
    def has_ended(self) -> bool:
        """Whether the scheduler has found no more times before ``end_at``."""
        # The scheduler then stores ``NEVER``, a date in the far future.
        return self.next_run_at is not None and self.next_run_at.year >= NEVER.year


def _aware(value: datetime | None) -> datetime | None:
    if value is None or value.tzinfo:
        return value
    return value.replace(tzinfo=get_default_timezone())
