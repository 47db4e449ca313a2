"""Runs ``sql/0023_declarations.up.sql``."""

from __future__ import annotations

from django.db import migrations, models

from ..fields import TextListField
from ._sql import RunNamedSQL

STATE_OPERATIONS = [
    migrations.CreateModel(
        name="JobDeclaration",
        fields=[
            ("job_name", models.TextField(primary_key=True, serialize=False)),
            ("queue_name", models.TextField(null=True)),
            ("priority", models.SmallIntegerField(null=True)),
            ("max_attempts", models.IntegerField(null=True)),
            ("payload_version", models.SmallIntegerField(null=True)),
            ("unique_for", models.DurationField(null=True)),
            ("unique_by", TextListField(null=True)),
            ("group_by", TextListField(null=True)),
            ("key_defaults", models.JSONField()),
        ],
        options={"db_table": "pgjobs_declarations", "default_permissions": ()},
    ),
]


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0022_stopping_workers")]

    operations = [RunNamedSQL("0023_declarations", state_operations=STATE_OPERATIONS)]
