"""Model of the audit log."""

from __future__ import annotations

from django.db import models
from django.db.models.functions import Now
from django.utils.translation import gettext_lazy as _

from ..fields import IdListField
from .manager import AliasManager


class AuditEntry(models.Model):
    """A recorded action on jobs or their configuration. A trigger prevents changes to it."""

    id = models.BigAutoField(_("id"), primary_key=True)
    acted_at = models.DateTimeField(_("time"), db_default=Now())
    actor = models.TextField(_("actor"))
    origin = models.TextField(_("origin"), default="", blank=True)
    act = models.TextField(_("action"))
    subject = models.TextField(_("subject"))
    jobs = models.IntegerField(_("jobs"), null=True)
    tenants = IdListField(_("tenants"), null=True)
    reason = models.TextField(_("reason"), default="", blank=True)
    details = models.JSONField(_("details"), default=dict, blank=True)
    part_of = models.BigIntegerField(_("part of"), null=True)

    objects = AliasManager()

    class Meta:
        db_table = "admin_audit_log"
        verbose_name = _("audit entry")
        verbose_name_plural = _("audit log")

    def __str__(self) -> str:
        return f"{self.actor}: {self.act} {self.subject}".rstrip()
