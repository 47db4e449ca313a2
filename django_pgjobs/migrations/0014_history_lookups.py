"""Runs ``sql/0014_history_lookups.up.sql``."""

from __future__ import annotations

from django.db import migrations, models

from ._sql import RunNamedSQL

STATE_OPERATIONS = [
    migrations.CreateModel(
        name="IdRange",
        fields=[
            ("pk", models.CompositePrimaryKey("part", "starts_at", serialize=False)),
            ("part", models.IntegerField()),
            ("starts_at", models.DateTimeField()),
            ("ends_at", models.DateTimeField()),
            ("measured_at", models.DateTimeField()),
            ("first_id", models.BigIntegerField(null=True)),
            ("last_id", models.BigIntegerField(null=True)),
        ],
        options={"db_table": "pgjobs_id_ranges", "abstract": False, "default_permissions": ()},
    ),
]


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0013_celery_bus")]

    operations = [RunNamedSQL("0014_history_lookups", state_operations=STATE_OPERATIONS)]
