"""Runs ``sql/0010_steps.up.sql``, and adds the permission to send messages."""

from __future__ import annotations

from typing import Any

from django.db import migrations, models

from .. import fields
from ._sql import RunNamedSQL


def _key() -> Any:
    return models.CompositePrimaryKey(
        "job_id", "name", blank=True, editable=False, primary_key=True, serialize=False
    )


STATE_OPERATIONS = [
    migrations.CreateModel(
        name="JobStep",
        fields=[
            ("pk", _key()),
            ("job_id", models.BigIntegerField()),
            ("tenant_id", models.BigIntegerField()),
            ("started_at", fields.InstantField()),
            ("finished_at", fields.InstantField(null=True)),
            ("deadline", fields.InstantField(null=True)),
            ("awaited_id", models.BigIntegerField(null=True)),
            ("position", models.IntegerField()),
            ("claim", models.IntegerField()),
            ("timed_out", models.BooleanField(db_default=False)),
            ("is_watched", models.BooleanField(db_default=False)),
            ("name", models.TextField()),
            ("kind", models.TextField()),
            ("result", models.TextField(null=True)),
        ],
        options={"db_table": "pgjobs_steps", "default_permissions": ()},
    ),
    migrations.CreateModel(
        name="JobMessage",
        fields=[
            ("pk", _key()),
            ("job_id", models.BigIntegerField()),
            ("tenant_id", models.BigIntegerField()),
            ("sent_at", fields.InstantField()),
            ("is_new", models.BooleanField()),
            ("name", models.TextField()),
            ("payload", models.TextField(null=True)),
        ],
        options={"db_table": "pgjobs_messages", "default_permissions": ()},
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
                ("message_job", "Can send messages to jobs"),
                ("purge_job", "Can permanently delete jobs"),
                ("erase_job", "Can erase personal data from jobs"),
                ("view_payload", "Can view payloads and results"),
            ),
        },
    ),
]


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0009_celery")]

    operations = [RunNamedSQL("0010_steps", state_operations=STATE_OPERATIONS)]
