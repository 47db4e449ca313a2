"""Models of what operators edit: the settings of queues and tenants, and enqueue quotas."""

from __future__ import annotations

from django.db import models

from ..fields import IntervalField, tenant_id_field
from ..utils.translation import gettext_lazy as _
from .maintained import MaintainedModel
from .manager import JobDatabaseManager


class QueueConfig(models.Model):
    """A queue's pause state, target wait time and priority aging. The row is optional."""

    queue_name = models.TextField(_("queue"), primary_key=True)
    paused = models.BooleanField(_("paused"), default=False)
    paused_at = models.DateTimeField(_("paused at"), null=True, blank=True)
    paused_by = models.TextField(_("paused by"), default="", blank=True)
    pause_reason = models.TextField(_("pause reason"), default="", blank=True)
    paused_until = models.DateTimeField(_("paused until"), null=True, blank=True)
    priority_aging = IntervalField(
        _("priority aging"),
        null=True,
        blank=True,
        help_text=_(
            "A waiting job gains one priority level each time this period passes. Leave empty for "
            "strict priority order. Applies only to jobs enqueued from now on."
        ),
    )
    target = IntervalField(
        _("target wait time"),
        null=True,
        blank=True,
        help_text=_("Report a problem when a job is pending for longer. Defaults to 5 minutes."),
    )

    objects = JobDatabaseManager()

    class Meta:
        db_table = "queue_config"
        verbose_name = _("queue")
        verbose_name_plural = _("queues")
        permissions = (("pause_queue", _("Can pause and resume queues")),)

    def __str__(self) -> str:
        return self.queue_name


class TenantConfig(models.Model):
    """A tenant's concurrency limit, enqueue limit and fair share. The row is optional."""

    tenant_id = tenant_id_field(_("tenant"), primary_key=True)
    max_concurrent_jobs = models.IntegerField(
        _("max concurrent jobs"), null=True, blank=True, help_text=_("Empty for no limit.")
    )
    max_enqueue_per_minute = models.IntegerField(
        _("max enqueues per minute"),
        null=True,
        blank=True,
        help_text=_("Empty for no limit."),
    )
    quota_weight = models.IntegerField(
        _("fair-share weight"), default=10, help_text=_("Relative share of workers, 1 to 1000.")
    )
    priority_boost = models.SmallIntegerField(
        _("priority boost"),
        default=0,
        help_text=_("From -10 to 10. Each step up doubles the share; each step down halves it."),
    )
    paused_until = models.DateTimeField(_("paused until"), null=True, editable=False)
    cap_after_pause = models.IntegerField(_("cap after the pause"), null=True, editable=False)

    objects = JobDatabaseManager()

    # What the admin shows in place of the tenant's id.
    _tenant_name = ""

    class Meta:
        db_table = "tenant_config"
        verbose_name = _("tenant")
        verbose_name_plural = _("tenants")

    def __str__(self) -> str:
        return self._tenant_name or str(self.tenant_id)

    @property
    def is_paused(self) -> bool:
        """Whether the tenant is paused, which is stored as a cap of 0."""
        return self.max_concurrent_jobs == 0

    @property
    def cap(self) -> int | None:
        """The cap that applies while the tenant isn't paused."""
        return self.cap_after_pause if self.is_paused else self.max_concurrent_jobs

    def columns_for(self, values: dict[str, int | None]) -> dict[str, int | None]:
        """Return the columns that store new settings, so that a new cap doesn't lift a pause."""
        columns = dict(values)
        if columns.get("max_concurrent_jobs") == 0:
            # A cap of 0 is a pause without an end.
            columns["paused_until"] = None
        elif self.is_paused and "max_concurrent_jobs" in columns:
            columns["cap_after_pause"] = columns.pop("max_concurrent_jobs")
        return columns


class Quota(MaintainedModel):
    """A cap on the enqueue rate or the number of waiting jobs. Enqueues above it are rejected.

    It applies to a tenant, a queue, or a tenant in a queue.
    """

    id = models.BigAutoField(primary_key=True)
    tenant_id = tenant_id_field(
        _("tenant"), null=True, blank=True, help_text=_("Empty for all tenants together.")
    )
    queue_name = models.TextField(
        _("queue"), default="", blank=True, help_text=_("Empty for all queues together.")
    )
    below_priority = models.SmallIntegerField(
        _("below priority"),
        null=True,
        blank=True,
        help_text=_("Reject only jobs with a priority below this. Empty for all priorities."),
    )
    max_enqueue_per_minute = models.IntegerField(
        _("max enqueues per minute"), null=True, blank=True, help_text=_("Empty for no limit.")
    )
    max_backlog = models.IntegerField(
        _("max backlog"),
        null=True,
        blank=True,
        help_text=_(
            "Jobs that are due and not running, including blocked jobs and retries. "
            "Empty for no limit."
        ),
    )
    max_pending_jobs = models.IntegerField(
        _("max pending jobs"),
        null=True,
        blank=True,
        help_text=_("Only jobs that wait for a worker, not blocked jobs. Empty for no limit."),
    )
    backlog = models.IntegerField(_("backlog"), null=True, editable=False)
    backlog_counted_at = models.DateTimeField(_("backlog counted at"), null=True, editable=False)
    pending_jobs = models.IntegerField(_("pending jobs"), null=True, editable=False)
    counted_at = models.DateTimeField(_("counted at"), null=True, editable=False)

    objects = JobDatabaseManager()

    # What the admin shows in place of the tenant's id.
    _tenant_name = ""

    class Meta:
        db_table = "enqueue_quotas"
        verbose_name = _("quota")
        verbose_name_plural = _("quotas")

    def __str__(self) -> str:
        tenant = "" if self.tenant_id is None else f"tenant {self._tenant_name or self.tenant_id}"
        queue = self.queue_name and f"queue {self.queue_name}"
        return ", ".join(filter(None, (tenant, queue))) or "all jobs"
