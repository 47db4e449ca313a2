"""Model of concurrency limits and rate limits."""

from __future__ import annotations

from datetime import timedelta

from django.db import models
from django.utils.translation import gettext_lazy as _

from ..fields import IntervalField
from .manager import AliasManager


class Limit(models.Model):
    """A limit's values as declared in code, and the operator's overrides."""

    name = models.TextField(_("name"), primary_key=True)
    at_a_time = models.IntegerField(_("declared concurrency"), null=True)
    per_period = models.IntegerField(_("declared jobs per period"), null=True)
    period = IntervalField(_("period"), default=timedelta(minutes=1))
    at_a_time_override = models.IntegerField(_("concurrency"), null=True, blank=True)
    per_period_override = models.IntegerField(_("jobs per period"), null=True, blank=True)

    objects = AliasManager()

    class Meta:
        db_table = "limits"
        verbose_name = _("limit")
        verbose_name_plural = _("limits")

    def __str__(self) -> str:
        return self.name

    @property
    def seats(self) -> int | None:
        """The effective concurrency limit, or None for no limit."""
        override: int | None = self.at_a_time_override
        return self.at_a_time if override is None else override

    @property
    def uses(self) -> int | None:
        """The effective number of jobs that may start per period, or None for no limit."""
        override: int | None = self.per_period_override
        return self.per_period if override is None else override
