"""Runs ``sql/0006_job_names.up.sql``, and adds the permissions to enqueue and to move jobs."""

from __future__ import annotations

from django.db import migrations, models
from django.db.models.functions import Now

from .. import fields
from ._sql import RunNamedSQL

STATE_OPERATIONS = [
    migrations.CreateModel(
        name="JobPause",
        fields=[
            ("job_name", models.TextField(primary_key=True, serialize=False)),
            ("job_names", fields.TextListField()),
            ("paused_at", models.DateTimeField(db_default=Now())),
            ("paused_by", models.TextField(default="")),
            ("pause_reason", models.TextField(default="")),
            ("paused_until", models.DateTimeField(null=True)),
        ],
        options={"db_table": "pgjobs_job_pauses", "default_permissions": ()},
    ),
    migrations.CreateModel(
        name="JobPeriod",
        fields=[
            (
                "pk",
                models.CompositePrimaryKey(
                    "job_name",
                    "period",
                    "release",
                    blank=True,
                    editable=False,
                    primary_key=True,
                    serialize=False,
                ),
            ),
            ("job_name", models.TextField()),
            ("period", models.DateTimeField()),
            ("release", models.TextField()),
            ("first_seen", models.DateTimeField()),
            ("completed", models.BigIntegerField()),
            ("failed", models.BigIntegerField()),
            ("dead", models.BigIntegerField()),
            ("microseconds", models.BigIntegerField()),
        ],
        options={"db_table": "pgjobs_job_periods", "default_permissions": ()},
    ),
    migrations.AlterModelOptions(
        name="activejob",
        options={
            "verbose_name": "active job",
            "verbose_name_plural": "active jobs",
            "permissions": (
                ("cancel_job", "Can cancel jobs"),
                ("redrive_job", "Can redrive dead and cancelled jobs"),
                ("reschedule_job", "Can reschedule jobs and change their priority"),
                ("clone_job", "Can clone jobs"),
                ("enqueue_job", "Can enqueue any job with any arguments"),
                ("move_job", "Can move jobs to another queue or job name"),
                ("purge_job", "Can permanently delete jobs"),
                ("erase_job", "Can erase personal data from jobs"),
                ("view_payload", "Can view payloads and results"),
            ),
        },
    ),
]


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0005_labels")]

    operations = [RunNamedSQL("0006_job_names", state_operations=STATE_OPERATIONS)]
