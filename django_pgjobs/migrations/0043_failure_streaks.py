"""Runs ``sql/0043_failure_streaks.up.sql``."""

from __future__ import annotations

from django.db import migrations, models

from ..fields import IdListField
from ._sql import RunNamedSQL

STATE_OPERATIONS = [
    migrations.AddField(
        model_name="breaker", name="streak", field=IdListField(editable=False, null=True)
    ),
    migrations.AddField(
        model_name="breaker",
        name="failing_since",
        field=models.DateTimeField(editable=False, null=True),
    ),
]


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0042_lines_by_name")]

    operations = [RunNamedSQL("0043_failure_streaks", state_operations=STATE_OPERATIONS)]
