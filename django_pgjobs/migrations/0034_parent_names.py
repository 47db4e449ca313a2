"""Runs ``sql/0034_parent_names.up.sql``."""

from __future__ import annotations

from django.db import migrations, models

from ._sql import RunNamedSQL

STATE_OPERATIONS = [
    migrations.AddField(
        model_name="jobdependency", name="parent_name", field=models.TextField(null=True)
    ),
]


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0033_environment")]

    operations = [RunNamedSQL("0034_parent_names", state_operations=STATE_OPERATIONS)]
