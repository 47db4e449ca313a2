"""Runs ``sql/0054_origin.up.sql``."""

from __future__ import annotations

from django.db import migrations, models

from ._sql import RunNamedSQL

STATE_OPERATIONS = [
    migrations.CreateModel(
        name="Origin",
        fields=[
            ("id", models.SmallIntegerField(primary_key=True, serialize=False)),
            ("cluster_id", models.TextField()),
            ("database_name", models.TextField()),
            ("storage_id", models.TextField()),
        ],
        options={"db_table": "pgjobs_origin", "default_permissions": ()},
    ),
]


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0053_plans")]

    operations = [RunNamedSQL("0054_origin", state_operations=STATE_OPERATIONS)]
