"""Runs ``sql/0007_inspections.up.sql``."""

from __future__ import annotations

from django.db import migrations, models

from ._sql import RunNamedSQL

STATE_OPERATIONS = [
    migrations.AddField(
        model_name="activejob",
        name="inspect_until",
        field=models.DateTimeField(editable=False, null=True),
    ),
    migrations.AddField(
        model_name="activejob",
        name="inspection",
        field=models.JSONField(editable=False, null=True),
    ),
]


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0006_job_names")]

    operations = [RunNamedSQL("0007_inspections", state_operations=STATE_OPERATIONS)]
