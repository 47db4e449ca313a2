"""Model of the enqueue quotas that operators edit."""

from __future__ import annotations

from django.db import models
from django.utils.translation import gettext_lazy as _

from .manager import AliasManager


class Quota(models.Model):
    """A cap on the enqueue rate or the number of waiting jobs. Enqueues above it are rejected.

    It applies to a tenant, a queue, or a tenant in a queue, and only if ``PGJOBS["QUOTAS"]`` is
    True.
    """

    id = models.BigAutoField(primary_key=True)
    tenant_id = models.BigIntegerField(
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

    objects = AliasManager()

    class Meta:
        db_table = "enqueue_quotas"
        verbose_name = _("quota")
        verbose_name_plural = _("quotas")

    def __str__(self) -> str:
        tenant = "" if self.tenant_id is None else f"tenant {self.tenant_id}"
        queue = self.queue_name and f"queue {self.queue_name}"
        return ", ".join(filter(None, (tenant, queue))) or "all jobs"
