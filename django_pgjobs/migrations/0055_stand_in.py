"""Runs ``sql/0055_stand_in.up.sql``."""

from __future__ import annotations

from django.db import migrations, models

from ._sql import RunNamedSQL

STATE_OPERATIONS = [
    migrations.CreateModel(
        name="MaintenanceState",
        fields=[
            ("id", models.SmallIntegerField(primary_key=True, serialize=False)),
            ("stand_in_since", models.DateTimeField(null=True)),
            ("stand_in_seen_at", models.DateTimeField(null=True)),
            ("files_swept_at", models.DateTimeField(null=True)),
        ],
        options={"db_table": "pgjobs_maintenance", "default_permissions": ()},
    ),
]


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0054_origin")]

    operations = [RunNamedSQL("0055_stand_in", state_operations=STATE_OPERATIONS)]
