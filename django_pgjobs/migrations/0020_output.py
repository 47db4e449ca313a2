"""Runs ``sql/0020_output.up.sql``."""

from __future__ import annotations

from django.db import migrations, models

from ._sql import RunNamedSQL

STATE_OPERATIONS = [
    migrations.CreateModel(
        name="OutputPiece",
        fields=[
            ("pk", models.CompositePrimaryKey("job_id", "claim", "number", serialize=False)),
            ("job_id", models.BigIntegerField()),
            ("tenant_id", models.BigIntegerField()),
            ("claim", models.IntegerField()),
            ("number", models.IntegerField()),
            ("step", models.IntegerField()),
            ("in_step", models.BooleanField()),
            ("is_closed", models.BooleanField()),
            ("is_cut", models.BooleanField()),
            ("text", models.TextField()),
        ],
        options={"db_table": "pgjobs_output", "default_permissions": ()},
    ),
]


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0019_plans")]

    operations = [RunNamedSQL("0020_output", state_operations=STATE_OPERATIONS)]
