"""Runs ``sql/0055.functions.up.sql`` and ``sql/0055_workflows.up.sql``."""

from __future__ import annotations

from django.db import migrations, models

from ._sql import RunNamedSQL

STATE_OPERATIONS = [
    migrations.AddField(
        model_name="jobstep", name="is_parallel", field=models.BooleanField(null=True)
    ),
    migrations.AddField(
        model_name="jobstep", name="saw_cancellation", field=models.BooleanField(null=True)
    ),
    migrations.AddField(
        model_name="jobstep", name="unsuccessful", field=models.JSONField(null=True)
    ),
    migrations.AddField(
        model_name="jobmessage", name="is_sent_to_dead", field=models.BooleanField(null=True)
    ),
    migrations.AddField(
        model_name="jobcursor", name="key_order", field=models.TextField(null=True)
    ),
    migrations.AddField(
        model_name="formpost", name="redirect_path", field=models.TextField(null=True)
    ),
    migrations.AddField(model_name="origin", name="clients", field=models.JSONField(null=True)),
    migrations.AddField(
        model_name="jobpause", name="is_of_former_name", field=models.BooleanField(null=True)
    ),
]


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0054_defaults")]

    operations = [
        RunNamedSQL("0055.functions", state_operations=[]),
        RunNamedSQL("0055_workflows", state_operations=STATE_OPERATIONS),
    ]
