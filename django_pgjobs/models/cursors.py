"""Model of the cursors of jobs."""

from __future__ import annotations

from django.db import models
from django.utils.translation import gettext_lazy as _

from .manager import AliasManager


class JobCursor(models.Model):
    """The checkpoint that a job's handler saved last."""

    job_id = models.BigIntegerField(_("job id"), primary_key=True)
    fence_token = models.BigIntegerField(_("fence token"))
    cursor = models.JSONField(_("cursor"), null=True)
    after_step = models.IntegerField(null=True)

    objects = AliasManager()

    class Meta:
        db_table = "job_cursors"
        verbose_name = _("cursor")
        verbose_name_plural = _("cursors")

    def __str__(self) -> str:
        return f"cursor of job {self.pk}"
