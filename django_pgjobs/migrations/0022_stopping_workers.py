"""Runs ``sql/0022_stopping_workers.up.sql``."""

from __future__ import annotations

from django.db import migrations, models

from ._sql import RunNamedSQL

STATE_OPERATIONS = [
    migrations.AddField("jobworker", "is_stopping", models.BooleanField(default=False)),
]


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0021_end_reasons")]

    operations = [RunNamedSQL("0022_stopping_workers", state_operations=STATE_OPERATIONS)]
