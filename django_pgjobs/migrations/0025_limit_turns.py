"""Runs ``sql/0025_limit_turns.up.sql``."""

from __future__ import annotations

from django.db import migrations, models

from ._sql import RunNamedSQL

STATE_OPERATIONS = [
    migrations.AddField("limituse", "last_tenant", models.BigIntegerField(null=True)),
]


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0024_edit_triggers")]

    operations = [RunNamedSQL("0025_limit_turns", state_operations=STATE_OPERATIONS)]
