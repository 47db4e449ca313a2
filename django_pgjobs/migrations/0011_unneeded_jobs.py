"""Runs ``sql/0011_unneeded_jobs.up.sql``."""

from __future__ import annotations

from django.db import migrations, models

from ._sql import RunNamedSQL

STATE_OPERATIONS = [
    migrations.AddField(model_name=model, name="fingerprint", field=models.TextField(null=True))
    for model in ("jobdependency", "batchoutcome")
]


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0010_steps")]

    operations = [RunNamedSQL("0011_unneeded_jobs", state_operations=STATE_OPERATIONS)]
