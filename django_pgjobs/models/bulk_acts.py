"""Model of acts on many jobs, which maintenance works through."""

from __future__ import annotations

from django.db import models
from django.db.models.functions import Now
from django.utils.translation import gettext_lazy as _

from ..fields import IdListField
from .manager import AliasManager


class BulkAct(models.Model):
    """Bulk operation on many jobs, with its progress."""

    id = models.BigIntegerField(_("id"), primary_key=True)
    act = models.TextField(_("act"))
    asked_at = models.DateTimeField(_("asked at"), db_default=Now())
    asked_by = models.TextField(_("asked by"))
    reason = models.TextField(_("reason"))
    wanted = models.JSONField(_("wanted"))
    options = models.JSONField(_("options"), default=dict)
    tenants = IdListField(_("tenants"), null=True)
    rate = models.FloatField(_("jobs a second"), null=True)
    trial = models.IntegerField(_("first"), default=0)
    tolerance = models.FloatField(_("tolerance"), null=True)
    total = models.IntegerField(_("total"))
    until_id = models.BigIntegerField(_("until id"))
    after_id = models.BigIntegerField(_("after id"), default=0)
    done = models.IntegerField(_("done"), default=0)
    skipped = models.IntegerField(_("skipped"), default=0)
    watched = IdListField(_("watched"), default=list)
    stepped_at = models.DateTimeField(_("last batch at"), db_default=Now())
    ended_at = models.DateTimeField(_("ended at"), null=True)
    stopped = models.JSONField(_("why it was stopped"), default=dict)

    objects = AliasManager()

    class Meta:
        db_table = "bulk_acts"
        verbose_name = _("bulk act")
        verbose_name_plural = _("bulk acts")

    def __str__(self) -> str:
        return f"{self.act} ({self.done}/{self.total})"
