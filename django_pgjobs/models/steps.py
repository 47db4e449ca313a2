"""Models of the steps of jobs and of their messages. See migrations/sql/0010_steps.up.sql."""

from __future__ import annotations

from typing import Any, Final

from django.db import models

from ..fields import InstantField
from .internal import InternalModel


class JobStep(InternalModel):
    """A finished or failed step, or a wait. ``kind`` is step, sleep, receive, job or batch."""

    pk = models.CompositePrimaryKey("job_id", "name")
    job_id = models.BigIntegerField()
    tenant_id = models.BigIntegerField()
    started_at = InstantField()
    finished_at = InstantField(null=True)
    deadline = InstantField(null=True)
    awaited_id = models.BigIntegerField(null=True)
    position = models.IntegerField()
    claim = models.IntegerField()
    timed_out = models.BooleanField(db_default=False)
    is_watched = models.BooleanField(db_default=False)
    name = models.TextField()
    kind = models.TextField()
    result = models.TextField(null=True)
    error = models.TextField(null=True)
    retries = models.IntegerField(null=True)
    topics = models.JSONField(null=True)
    message = models.TextField(null=True)

    class Meta(InternalModel.Meta):
        db_table = "pgjobs_steps"


class JobMessage(InternalModel):
    """A message to a job. One without a payload records that its wait timed out."""

    pk = models.CompositePrimaryKey("job_id", "name")
    job_id = models.BigIntegerField()
    tenant_id = models.BigIntegerField()
    sent_at = InstantField()
    is_new = models.BooleanField()
    name = models.TextField()
    payload = models.TextField(null=True)
    topic = models.TextField(null=True)
    key = models.TextField(null=True)
    position = models.IntegerField(null=True)

    class Meta(InternalModel.Meta):
        db_table = "pgjobs_messages"


#: The columns that hold values, which may be encrypted.
VALUE_COLUMNS: Final[list[tuple[type[Any], str]]] = [
    (JobStep, "result"),
    (JobStep, "error"),
    (JobMessage, "payload"),
]
