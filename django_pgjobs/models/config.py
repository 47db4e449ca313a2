"""Models of the queue and tenant settings that operators edit."""

from __future__ import annotations

from django.db import models
from django.utils.translation import gettext_lazy as _

from ..fields import IntervalField
from .manager import AliasManager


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

    objects = AliasManager()

    class Meta:
        db_table = "queue_config"
        verbose_name = _("queue")
        verbose_name_plural = _("queues")
        permissions = (("pause_queue", _("Can pause and resume queues")),)

    def __str__(self) -> str:
        return self.queue_name


class TenantConfig(models.Model):
    """A tenant's concurrency limit, enqueue limit and fair share. The row is optional."""

    tenant_id = models.BigIntegerField(_("tenant"), primary_key=True)
    max_concurrent_jobs = models.IntegerField(
        _("max concurrent jobs"), null=True, blank=True, help_text=_("Empty for no limit.")
    )
    max_enqueue_per_minute = models.IntegerField(
        _("max enqueues per minute"),
        null=True,
        blank=True,
        help_text=_("Empty for no limit. Enforced only if quotas are turned on."),
    )
    quota_weight = models.IntegerField(
        _("fair-share weight"), default=10, help_text=_("Relative share of workers, 1 to 1000.")
    )
    priority_boost = models.SmallIntegerField(
        _("priority boost"),
        default=0,
        help_text=_("From -10 to 10. Each step up doubles the share; each step down halves it."),
    )

    objects = AliasManager()

    class Meta:
        db_table = "tenant_config"
        verbose_name = _("tenant")
        verbose_name_plural = _("tenants")

    def __str__(self) -> str:
        return str(self.tenant_id)
