"""Runs ``sql/0033_environment.up.sql``."""

from __future__ import annotations

from django.db import migrations, models

from ._sql import RunNamedSQL

STATE_OPERATIONS = [
    migrations.CreateModel(
        name="EnvironmentMark",
        fields=[
            ("id", models.SmallIntegerField(primary_key=True, serialize=False)),
            ("name", models.TextField()),
        ],
        options={"db_table": "pgjobs_environment", "default_permissions": ()},
    ),
]


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0032_plans")]

    operations = [RunNamedSQL("0033_environment", state_operations=STATE_OPERATIONS)]
