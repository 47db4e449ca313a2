"""Batches of jobs."""

from __future__ import annotations

from django.db import models
from django.db.models.functions import Now
from django.utils.translation import gettext_lazy as _

from .manager import AliasManager


class JobBatch(models.Model):
    """A set of jobs that other jobs can depend on as a whole."""

    id = models.BigIntegerField(_("id"), primary_key=True, editable=False)
    name = models.TextField(_("name"), default="", blank=True)
    created_at = models.DateTimeField(_("created at"), db_default=Now())
    outsiders = models.JSONField(default=list, editable=False)
    purged = models.IntegerField(default=0, editable=False)
    is_closed = models.BooleanField(default=False, editable=False)

    objects = AliasManager()

    class Meta:
        db_table = "job_batches"
        verbose_name = _("batch")
        verbose_name_plural = _("batches")

    def __str__(self) -> str:
        return self.name or str(self.pk)
