"""Model of the state of the database."""

from __future__ import annotations

from django.db import models
from django.utils.translation import gettext_lazy as _

from .manager import AliasManager


class DatabaseState(models.Model):
    """Result of the latest inspection of the database: a single row."""

    id = models.SmallIntegerField(_("id"), primary_key=True, default=1)
    read_at = models.DateTimeField(_("read at"))
    facts = models.JSONField(_("facts"))

    objects = AliasManager()

    class Meta:
        db_table = "database_state"
        verbose_name = _("health of the database")
        verbose_name_plural = _("health of the database")

    def __str__(self) -> str:
        return f"as of {self.read_at}"
