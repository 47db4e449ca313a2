"""Runs ``sql/0016_unsynced_schedules.up.sql``."""

from __future__ import annotations

from django.db import migrations, models

from ..fields import TextListField
from ._sql import RunNamedSQL

STATE_OPERATIONS = [
    migrations.AddField("jobworker", "schedule_owner", models.TextField(null=True)),
    migrations.AddField("jobworker", "unsynced_schedules", TextListField(null=True)),
    migrations.AddField("jobworker", "unsynced_since", models.DateTimeField(null=True)),
]


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0015_enqueue_functions")]

    operations = [RunNamedSQL("0016_unsynced_schedules", state_operations=STATE_OPERATIONS)]
