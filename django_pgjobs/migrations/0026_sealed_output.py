"""Runs ``sql/0026_sealed_output.up.sql``."""

from __future__ import annotations

from django.db import migrations, models

from ._sql import RunNamedSQL

STATE_OPERATIONS = [
    migrations.AddField("outputpiece", "plain_length", models.IntegerField(null=True)),
]


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0025_limit_turns")]

    operations = [RunNamedSQL("0026_sealed_output", state_operations=STATE_OPERATIONS)]
