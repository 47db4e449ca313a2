"""Model of the state of the database."""

from __future__ import annotations

from django.db import models
from django.utils.translation import gettext_lazy as _

from .manager import AliasManager


class DatabaseState(models.Model):
    """The result of the latest database health check. The table has a single row."""

    id = models.SmallIntegerField(_("id"), primary_key=True, default=1)
    read_at = models.DateTimeField(_("read at"))
    facts = models.JSONField(_("facts"))

    objects = AliasManager()

    class Meta:
        db_table = "database_state"
        verbose_name = _("database health")
        verbose_name_plural = _("database health")

    def __str__(self) -> str:
        return f"as of {self.read_at}"
