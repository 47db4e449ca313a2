"""Runs ``sql/0021_end_reasons.up.sql``."""

from __future__ import annotations

from django.db import migrations, models

from ._sql import RunNamedSQL

STATE_OPERATIONS = [
    migrations.AddField(
        "activejob", "cancel_end_reason", models.TextField(editable=False, null=True)
    ),
    migrations.AddField(
        "activejob", "cancel_cause_id", models.BigIntegerField(editable=False, null=True)
    ),
    migrations.AddField("completedjob", "end_reason", models.TextField(editable=False, null=True)),
    migrations.AddField(
        "completedjob", "cause_id", models.BigIntegerField(editable=False, null=True)
    ),
    migrations.AddField("completedjob", "cause_gate", models.TextField(editable=False, null=True)),
]


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0020_output")]

    operations = [RunNamedSQL("0021_end_reasons", state_operations=STATE_OPERATIONS)]
