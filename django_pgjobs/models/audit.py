"""Models of the audit log, and of the bulk actions that its entries request."""

from __future__ import annotations

from django.db import models
from django.db.models.functions import Now

from ..fields import IdListField
from ..utils.translation import gettext_lazy as _
from .manager import JobDatabaseManager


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
    # For one batch of a bulk action, the id of the entry that requested the action.
    part_of = models.BigIntegerField(_("part of"), null=True)

    objects = JobDatabaseManager()

    class Meta:
        db_table = "admin_audit_log"
        verbose_name = _("audit entry")
        verbose_name_plural = _("audit log")

    def __str__(self) -> str:
        return f"{self.actor}: {self.act} {self.subject}".rstrip()


class BulkAct(models.Model):
    """An action on many jobs, with its progress."""

    id = models.BigIntegerField(_("id"), primary_key=True)
    act = models.TextField(_("action"))
    asked_at = models.DateTimeField(_("requested at"), db_default=Now())
    asked_by = models.TextField(_("requested by"))
    reason = models.TextField(_("reason"))
    wanted = models.JSONField(_("filter"))
    options = models.JSONField(_("options"), default=dict)
    tenants = IdListField(_("tenants"), null=True)
    rate = models.FloatField(_("jobs per second"), null=True)
    trial = models.IntegerField(_("trial size"), default=0)
    tolerance = models.FloatField(_("tolerance"), null=True)
    total = models.IntegerField(_("total"))
    # Jobs above ``until_id`` came later and are left alone. Those up to ``after_id`` are done.
    until_id = models.BigIntegerField(_("until id"))
    after_id = models.BigIntegerField(_("after id"), default=0)
    done = models.IntegerField(_("done"), default=0)
    skipped = models.IntegerField(_("skipped"), default=0)
    # The jobs that it has redriven most recently. Their outcomes decide whether it continues.
    watched = IdListField(_("watched"), default=list)
    stepped_at = models.DateTimeField(_("last batch at"), db_default=Now())
    ended_at = models.DateTimeField(_("finished at"), null=True)
    stopped = models.JSONField(_("stop reason"), default=dict)

    objects = JobDatabaseManager()

    class Meta:
        db_table = "bulk_acts"
        verbose_name = _("bulk action")
        verbose_name_plural = _("bulk actions")

    def __str__(self) -> str:
        return f"{self.act} ({self.done}/{self.total})"
