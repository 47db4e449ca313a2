"""Runs ``sql/0008_alerts.up.sql``."""

from __future__ import annotations

from django.db import migrations, models

from ._sql import RunNamedSQL

STATE_OPERATIONS = [
    migrations.CreateModel(
        name="AlertState",
        fields=[
            ("id", models.SmallIntegerField(primary_key=True, serialize=False)),
            ("watcher_id", models.TextField()),
            ("expires_at", models.DateTimeField()),
            ("state", models.JSONField()),
        ],
        options={"db_table": "pgjobs_alerts", "default_permissions": ()},
    ),
]


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0007_inspections")]

    operations = [RunNamedSQL("0008_alerts", state_operations=STATE_OPERATIONS)]
