"""Runs ``sql/0036_limit_overrides.up.sql``."""

from __future__ import annotations

from django.db import migrations, models

from ._sql import RunNamedSQL

STATE_OPERATIONS = [
    migrations.CreateModel(
        name="LimitOverride",
        fields=[
            ("gate", models.TextField(primary_key=True, serialize=False)),
            ("concurrency", models.IntegerField(null=True)),
            ("per_period", models.IntegerField(null=True)),
        ],
        options={"db_table": "pgjobs_limit_overrides", "default_permissions": ()},
    ),
]


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0035_mail_index")]

    operations = [RunNamedSQL("0036_limit_overrides", state_operations=STATE_OPERATIONS)]
