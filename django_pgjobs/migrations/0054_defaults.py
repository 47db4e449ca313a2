"""Runs ``sql/0054.functions.up.sql`` and ``sql/0054_defaults.up.sql``."""

from __future__ import annotations

from django.db import migrations, models

from ._sql import RunNamedSQL

STATE_OPERATIONS = [
    migrations.CreateModel(
        name="Origin",
        fields=[
            ("id", models.SmallIntegerField(primary_key=True, serialize=False)),
            ("cluster_id", models.TextField()),
            ("database_name", models.TextField()),
            ("storage_id", models.TextField()),
        ],
        options={"db_table": "pgjobs_origin", "default_permissions": ()},
    ),
    migrations.CreateModel(
        name="MaintenanceState",
        fields=[
            ("id", models.SmallIntegerField(primary_key=True, serialize=False)),
            ("stand_in_since", models.DateTimeField(null=True)),
            ("stand_in_seen_at", models.DateTimeField(null=True)),
            ("files_swept_at", models.DateTimeField(null=True)),
        ],
        options={"db_table": "pgjobs_maintenance", "default_permissions": ()},
    ),
    migrations.CreateModel(
        name="FormPost",
        fields=[
            ("digest", models.TextField(primary_key=True, serialize=False)),
            ("posted_at", models.DateTimeField()),
            ("result", models.BinaryField(null=True)),
        ],
        options={"db_table": "pgjobs_form_posts", "default_permissions": ()},
    ),
    migrations.AddField(
        model_name="tenantconfig",
        name="paused_until",
        field=models.DateTimeField(editable=False, null=True, verbose_name="paused until"),
    ),
    migrations.AddField(
        model_name="tenantconfig",
        name="cap_after_pause",
        field=models.IntegerField(editable=False, null=True, verbose_name="cap after the pause"),
    ),
    migrations.AddField(
        model_name="jobdeclaration",
        name="tenant_by",
        field=models.TextField(null=True),
    ),
    migrations.AlterField(
        model_name="tenantconfig",
        name="max_enqueue_per_minute",
        field=models.IntegerField(
            blank=True,
            help_text="Empty for no limit.",
            null=True,
            verbose_name="max enqueues per minute",
        ),
    ),
]


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0053_plans")]

    operations = [
        RunNamedSQL("0054.functions", state_operations=[]),
        RunNamedSQL("0054_defaults", state_operations=STATE_OPERATIONS),
    ]
