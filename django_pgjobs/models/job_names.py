"""Models of what is stored per job name: pauses, and the last week's statistics."""

from __future__ import annotations

from django.db import models
from django.db.models.functions import Now

from ..fields import TextListField
from .internal import InternalModel


class JobPause(InternalModel):
    """The pause of all jobs with one name. The row is deleted when they are resumed."""

    job_name = models.TextField(primary_key=True)
    job_names = TextListField()
    paused_at = models.DateTimeField(db_default=Now())
    paused_by = models.TextField(default="")
    pause_reason = models.TextField(default="")
    paused_until = models.DateTimeField(null=True)
    is_of_former_name = models.BooleanField(null=True)

    class Meta(InternalModel.Meta):
        db_table = "pgjobs_job_pauses"


class JobPeriod(InternalModel):
    pk = models.CompositePrimaryKey("job_name", "period", "release")
    job_name = models.TextField()
    period = models.DateTimeField()
    release = models.TextField()
    first_seen = models.DateTimeField()
    completed = models.BigIntegerField()
    failed = models.BigIntegerField()
    dead = models.BigIntegerField()
    microseconds = models.BigIntegerField()

    class Meta(InternalModel.Meta):
        db_table = "pgjobs_job_periods"
