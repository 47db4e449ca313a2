"""Runs ``sql/0018_progress_times.up.sql``."""

from __future__ import annotations

from django.db import migrations, models

from ._sql import RunNamedSQL

STATE_OPERATIONS = [
    migrations.AddField(
        "activejob", "advanced_at", models.DateTimeField(editable=False, null=True)
    ),
    migrations.AddField("jobcursor", "saved_at", models.DateTimeField(null=True)),
]


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0017_expired_keys")]

    operations = [RunNamedSQL("0018_progress_times", state_operations=STATE_OPERATIONS)]
