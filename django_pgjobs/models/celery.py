"""Models of the tables for Celery tasks. They are not public API; see ``internal``."""

from __future__ import annotations

from django.db import models

from .internal import InternalModel


class CeleryResult(InternalModel):
    key = models.TextField(primary_key=True)
    is_success = models.BooleanField()
    result = models.BinaryField()
    expires_at = models.DateTimeField(null=True)

    class Meta(InternalModel.Meta):
        db_table = "pgjobs_celery_results"


class CeleryChord(InternalModel):
    group_id = models.TextField(primary_key=True)
    size = models.IntegerField(null=True)
    # How many members have finished.
    returned = models.IntegerField()
    expires_at = models.DateTimeField(null=True)

    class Meta(InternalModel.Meta):
        db_table = "pgjobs_celery_chords"


class CeleryChordPart(InternalModel):
    pk = models.CompositePrimaryKey("group_id", "is_addition", "task_id")
    group_id = models.TextField()
    task_id = models.TextField()
    # True for a row that only records that add_to_chord() has made the chord larger.
    is_addition = models.BooleanField()
    position = models.IntegerField(null=True)
    is_success = models.BooleanField()
    result = models.BinaryField()

    class Meta(InternalModel.Meta):
        db_table = "pgjobs_celery_chord_parts"


class CeleryRevocation(InternalModel):
    key = models.TextField(primary_key=True)
    revoked_at = models.DateTimeField()

    class Meta(InternalModel.Meta):
        db_table = "pgjobs_celery_revocations"


class CeleryBusMessage(InternalModel):
    pk = models.CompositePrimaryKey("exchange", "transaction_id", "position")
    exchange = models.TextField()
    transaction_id = models.BigIntegerField()
    position = models.IntegerField()
    routing_key = models.TextField()
    sender = models.TextField()
    sent_at = models.DateTimeField()
    payload = models.TextField()

    class Meta(InternalModel.Meta):
        db_table = "pgjobs_celery_bus"
