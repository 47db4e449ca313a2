"""Runs ``sql/0028_discarded_output.up.sql``."""

from __future__ import annotations

from django.db import migrations, models

from ._sql import RunNamedSQL

STATE_OPERATIONS = [
    migrations.AddField("outputpiece", "is_discard", models.BooleanField(null=True)),
]


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0027_names_index")]

    operations = [RunNamedSQL("0028_discarded_output", state_operations=STATE_OPERATIONS)]
