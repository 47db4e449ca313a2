"""Runs ``sql/0038_batch_periods.up.sql``."""

from __future__ import annotations

from django.db import migrations, models

from ._sql import RunNamedSQL

STATE_OPERATIONS = [
    migrations.AddField(
        model_name="jobbatch",
        name="is_chronological",
        field=models.BooleanField(editable=False, null=True),
    ),
]


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0037_tenant_keys")]

    operations = [RunNamedSQL("0038_batch_periods", state_operations=STATE_OPERATIONS)]
