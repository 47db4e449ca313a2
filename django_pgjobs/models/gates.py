"""Models of gates: concurrency and rate limits, circuit breakers and batches."""

from __future__ import annotations

from datetime import timedelta

from django.db import models
from django.db.models.functions import Now

from ..fields import IdListField, IntervalField, TextListField
from ..schema.gate_names import gate_label
from ..utils.translation import gettext_lazy as _
from .manager import JobDatabaseManager


class Limit(models.Model):
    """A limit's values as declared in code, and the operator's overrides."""

    name = models.TextField(_("name"), primary_key=True)
    at_a_time = models.IntegerField(_("declared concurrency"), null=True)
    per_period = models.IntegerField(_("declared jobs per period"), null=True)
    period = IntervalField(_("period"), default=timedelta(minutes=1))
    at_a_time_override = models.IntegerField(_("concurrency"), null=True, blank=True)
    per_period_override = models.IntegerField(_("jobs per period"), null=True, blank=True)

    objects = JobDatabaseManager()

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


class Breaker(models.Model):
    """A circuit breaker, with its state and its declared values."""

    class State(models.TextChoices):
        """Closed allows all jobs, half-open allows a few probes, and open allows none."""

        CLOSED = "closed", _("closed")
        OPEN = "open", _("open")
        HALF_OPEN = "half_open", _("half-open")

    name = models.TextField(_("name"), primary_key=True)
    # In the row for one key of a breaker, the name of the declared breaker.
    keyed_by = models.TextField(_("parent breaker"), null=True)
    job_names = TextListField(_("jobs"))
    state = models.TextField(_("state"), choices=State.choices, default=State.CLOSED)
    reason = models.TextField(_("reason"), default="", blank=True)
    opened_at = models.DateTimeField(_("opened at"), null=True)
    changed_at = models.DateTimeField(_("changed at"), db_default=Now())
    changed_by = models.TextField(_("changed by"), default="", blank=True)
    retry_at = models.DateTimeField(
        _("next probe at"),
        null=True,
        help_text=_("If empty, it stays open until closed manually."),
    )
    failure_ratio = models.FloatField(_("failure ratio"))
    minimum = models.IntegerField(_("minimum"))
    period = IntervalField(_("period"))
    cooldown = IntervalField(_("cooldown"))
    probes = models.IntegerField(_("probes"))
    # The jobs that have failed since the last success or change of state, and when that began.
    streak = IdListField(null=True, editable=False)
    failing_since = models.DateTimeField(null=True, editable=False)
    failed_probes = models.IntegerField(null=True, editable=False)

    objects = JobDatabaseManager()

    class Meta:
        db_table = "breakers"
        verbose_name = _("breaker")
        verbose_name_plural = _("breakers")
        permissions = (("manage_breaker", _("Can open and close breakers")),)

    def __str__(self) -> str:
        return self.name

    @property
    def label(self) -> str:
        """The name as pages and messages show it."""
        return gate_label(self.name)


class JobBatch(models.Model):
    """A set of jobs that other jobs can depend on as a whole."""

    id = models.BigIntegerField(_("id"), primary_key=True, editable=False)
    name = models.TextField(_("name"), default="", blank=True)
    created_at = models.DateTimeField(_("created at"), db_default=Now())
    # The ids of jobs that count as members because they held the unique key of an added job.
    outsiders = models.JSONField(default=list, editable=False)
    # The number of members that were deleted without having succeeded.
    purged = models.IntegerField(default=0, editable=False)
    # A job that waited for the batch has been unblocked, so it accepts no more members.
    is_closed = models.BooleanField(default=False, editable=False)
    # No member finished long before ``created_at``, so lookups can skip earlier partitions.
    is_chronological = models.BooleanField(null=True, editable=False)
    cancelled_at = models.DateTimeField(null=True, editable=False)
    cancelled_tenants = IdListField(null=True, editable=False)

    objects = JobDatabaseManager()

    class Meta:
        db_table = "job_batches"
        verbose_name = _("batch")
        verbose_name_plural = _("batches")

    def __str__(self) -> str:
        return self.name or str(self.pk)
