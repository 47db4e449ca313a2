"""Runs ``sql/0004_gates.up.sql``."""

from __future__ import annotations

from django.db import migrations, models

from .. import fields
from ._sql import RunNamedSQL

STATE_OPERATIONS = [
    migrations.CreateModel(
        name="BatchOutcome",
        fields=[
            (
                "pk",
                models.CompositePrimaryKey(
                    "batch_id",
                    "job_id",
                    blank=True,
                    editable=False,
                    primary_key=True,
                    serialize=False,
                ),
            ),
            ("batch_id", models.BigIntegerField()),
            ("job_id", models.BigIntegerField()),
            ("status", fields.JobStatusField()),
            ("job_name", models.TextField()),
            ("result", models.JSONField(null=True)),
        ],
        options={"db_table": "pgjobs_batch_outcomes", "default_permissions": ()},
    ),
    migrations.CreateModel(
        name="GateChange",
        fields=[("gate", models.TextField(db_collation="C", primary_key=True, serialize=False))],
        options={"db_table": "pgjobs_gate_changes", "default_permissions": ()},
    ),
    migrations.CreateModel(
        name="Reservation",
        fields=[
            ("job_id", models.BigIntegerField(primary_key=True, serialize=False)),
            ("waits_for", models.TextField()),
            ("since", models.DateTimeField()),
            ("is_starving", models.BooleanField()),
            ("costs", models.JSONField(null=True)),
            ("expires_at", models.DateTimeField(null=True)),
        ],
        options={"db_table": "pgjobs_reservations", "default_permissions": ()},
    ),
    migrations.AddField(
        model_name="jobbatch",
        name="is_closed",
        field=models.BooleanField(default=False, editable=False),
    ),
    migrations.AddField(
        model_name="quota",
        name="backlog",
        field=models.IntegerField(editable=False, null=True, verbose_name="backlog"),
    ),
    migrations.AddField(
        model_name="quota",
        name="backlog_counted_at",
        field=models.DateTimeField(editable=False, null=True, verbose_name="backlog counted at"),
    ),
    migrations.AddField(
        model_name="quota",
        name="max_backlog",
        field=models.IntegerField(
            blank=True,
            help_text="Jobs that are due and not running, including blocked jobs and retries. "
            "Empty for no limit.",
            null=True,
            verbose_name="max backlog",
        ),
    ),
    migrations.AlterField(
        model_name="quota",
        name="max_pending_jobs",
        field=models.IntegerField(
            blank=True,
            help_text="Only jobs that wait for a worker, not blocked jobs. Empty for no limit.",
            null=True,
            verbose_name="max pending jobs",
        ),
    ),
]


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0003_data_moves")]

    operations = [RunNamedSQL("0004_gates", state_operations=STATE_OPERATIONS)]
