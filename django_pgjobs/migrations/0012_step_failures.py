"""Runs ``sql/0012_step_failures.up.sql``."""

from __future__ import annotations

from django.db import migrations, models

from ._sql import RunNamedSQL

STATE_OPERATIONS = [
    migrations.AddField("jobcursor", "after_step", models.IntegerField(null=True)),
    migrations.AddField("jobstep", "error", models.TextField(null=True)),
    migrations.AddField("jobstep", "retries", models.IntegerField(null=True)),
    migrations.AddField("jobstep", "topics", models.JSONField(null=True)),
    migrations.AddField("jobstep", "message", models.TextField(null=True)),
    migrations.AddField("jobmessage", "topic", models.TextField(null=True)),
    migrations.AddField("jobmessage", "key", models.TextField(null=True)),
    migrations.AddField("jobmessage", "position", models.IntegerField(null=True)),
]


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0011_unneeded_jobs")]

    operations = [RunNamedSQL("0012_step_failures", state_operations=STATE_OPERATIONS)]
