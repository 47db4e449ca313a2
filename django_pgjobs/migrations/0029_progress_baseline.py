"""Runs ``sql/0029_progress_baseline.up.sql``."""

from __future__ import annotations

from django.db import migrations, models

from ._sql import RunNamedSQL

STATE_OPERATIONS = [
    migrations.AddField("activejob", "baseline", models.FloatField(editable=False, null=True)),
    migrations.AddField(
        "activejob", "baseline_at", models.DateTimeField(editable=False, null=True)
    ),
]


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0028_discarded_output")]

    operations = [RunNamedSQL("0029_progress_baseline", state_operations=STATE_OPERATIONS)]
