"""Runs ``sql/0003_data_moves.up.sql``, and gives every table a model."""

from __future__ import annotations

from django.db import migrations, models

from .. import fields
from ._sql import RunNamedSQL

STATE_OPERATIONS = [
    migrations.CreateModel(
        name="ClaimFloor",
        fields=[
            (
                "pk",
                models.CompositePrimaryKey(
                    "generation",
                    "epoch",
                    "queue_name",
                    "tenant_id",
                    blank=True,
                    editable=False,
                    primary_key=True,
                    serialize=False,
                ),
            ),
            ("generation", models.BigIntegerField()),
            ("epoch", models.BigIntegerField()),
            ("queue_name", models.TextField()),
            ("tenant_id", models.BigIntegerField()),
            ("claim_order", models.BigIntegerField()),
            ("job_id", models.BigIntegerField()),
        ],
        options={"db_table": "claim_floors", "default_permissions": ()},
    ),
    migrations.CreateModel(
        name="CronRun",
        fields=[
            (
                "pk",
                models.CompositePrimaryKey(
                    "schedule_id",
                    "slot_at",
                    blank=True,
                    editable=False,
                    primary_key=True,
                    serialize=False,
                ),
            ),
            ("schedule_id", models.BigIntegerField()),
            ("slot_at", models.DateTimeField()),
            ("recorded_at", models.DateTimeField()),
            ("job_id", models.BigIntegerField(null=True)),
            ("kind", models.TextField()),
        ],
        options={"db_table": "cron_runs", "default_permissions": ()},
    ),
    migrations.CreateModel(
        name="EnqueueCount",
        fields=[
            (
                "pk",
                models.CompositePrimaryKey(
                    "quota_id",
                    "counted_at",
                    "backend",
                    blank=True,
                    editable=False,
                    primary_key=True,
                    serialize=False,
                ),
            ),
            ("quota_id", models.BigIntegerField()),
            ("counted_at", models.DateTimeField()),
            ("backend", models.IntegerField()),
            ("jobs", models.BigIntegerField()),
        ],
        options={"db_table": "enqueue_counts", "default_permissions": ()},
    ),
    migrations.CreateModel(
        name="JobDependency",
        fields=[
            (
                "pk",
                models.CompositePrimaryKey(
                    "job_id",
                    "parent_id",
                    blank=True,
                    editable=False,
                    primary_key=True,
                    serialize=False,
                ),
            ),
            ("job_id", models.BigIntegerField()),
            ("parent_id", models.BigIntegerField()),
            ("is_batch", models.BooleanField()),
            ("wants", models.TextField()),
            ("status", fields.JobStatusField(null=True)),
            ("result", models.JSONField(null=True)),
        ],
        options={"db_table": "job_dependencies", "default_permissions": ()},
    ),
    migrations.CreateModel(
        name="JobHook",
        fields=[
            ("job_name", models.TextField(primary_key=True, serialize=False)),
            ("hook_name", models.TextField()),
            ("arguments", fields.TextListField(null=True)),
            ("queue_name", models.TextField()),
            ("priority", models.SmallIntegerField()),
            ("max_attempts", models.IntegerField()),
            ("version", models.SmallIntegerField()),
        ],
        options={"db_table": "job_hooks", "default_permissions": ()},
    ),
    migrations.CreateModel(
        name="JobKey",
        fields=[
            (
                "pk",
                models.CompositePrimaryKey(
                    "tenant_id",
                    "job_name",
                    "idempotency_key",
                    blank=True,
                    editable=False,
                    primary_key=True,
                    serialize=False,
                ),
            ),
            ("tenant_id", models.BigIntegerField()),
            ("job_name", models.TextField()),
            ("idempotency_key", models.TextField()),
            ("job_id", models.BigIntegerField()),
            ("taken_at", models.DateTimeField()),
            ("expires_at", models.DateTimeField()),
        ],
        options={"db_table": "job_keys", "default_permissions": ()},
    ),
    migrations.CreateModel(
        name="JobPlace",
        fields=[
            (
                "pk",
                models.CompositePrimaryKey(
                    "gate", "place", blank=True, editable=False, primary_key=True, serialize=False
                ),
            ),
            ("gate", models.TextField(db_collation="C")),
            ("place", models.BigIntegerField()),
            ("job_id", models.BigIntegerField()),
        ],
        options={"db_table": "job_places", "default_permissions": ()},
    ),
    migrations.CreateModel(
        name="JobSeat",
        fields=[
            (
                "pk",
                models.CompositePrimaryKey(
                    "gate",
                    "fence_token",
                    blank=True,
                    editable=False,
                    primary_key=True,
                    serialize=False,
                ),
            ),
            ("gate", models.TextField(db_collation="C")),
            ("fence_token", models.BigIntegerField()),
            ("job_id", models.BigIntegerField()),
            ("cost", models.IntegerField()),
        ],
        options={"db_table": "job_seats", "default_permissions": ()},
    ),
    migrations.CreateModel(
        name="JobStatistic",
        fields=[
            ("id", models.BigAutoField(primary_key=True, serialize=False)),
            ("kind", models.TextField()),
            ("queue_name", models.TextField()),
            ("job_name", models.TextField()),
            ("bound", models.FloatField()),
            ("count", models.BigIntegerField()),
            ("microseconds", models.BigIntegerField()),
        ],
        options={"db_table": "job_statistics", "default_permissions": ()},
    ),
    migrations.CreateModel(
        name="KeptEpoch",
        fields=[
            ("epoch", models.BigIntegerField(primary_key=True, serialize=False)),
        ],
        options={"db_table": "kept_epochs", "default_permissions": ()},
    ),
    migrations.CreateModel(
        name="LimitUse",
        fields=[
            (
                "pk",
                models.CompositePrimaryKey(
                    "gate",
                    "used_at",
                    "total",
                    blank=True,
                    editable=False,
                    primary_key=True,
                    serialize=False,
                ),
            ),
            ("gate", models.TextField(db_collation="C")),
            ("used_at", models.DateTimeField()),
            ("total", models.BigIntegerField()),
            ("cost", models.BigIntegerField()),
            ("expires_at", models.DateTimeField()),
        ],
        options={"db_table": "limit_uses", "default_permissions": ()},
    ),
    migrations.CreateModel(
        name="MaintenanceLeader",
        fields=[
            ("name", models.TextField(primary_key=True, serialize=False)),
            ("leader_id", models.TextField()),
            ("expires_at", models.DateTimeField()),
        ],
        options={"db_table": "maintenance_leader", "default_permissions": ()},
    ),
    migrations.CreateModel(
        name="MutedError",
        fields=[
            ("fingerprint", models.TextField(primary_key=True, serialize=False)),
            ("muted_at", models.DateTimeField()),
            ("muted_by", models.TextField()),
            ("release", models.TextField()),
            ("jobs", models.IntegerField()),
        ],
        options={"db_table": "muted_errors", "default_permissions": ()},
    ),
    migrations.CreateModel(
        name="OutcomeCount",
        fields=[
            (
                "pk",
                models.CompositePrimaryKey(
                    "subject",
                    "counted_at",
                    "worker_id",
                    blank=True,
                    editable=False,
                    primary_key=True,
                    serialize=False,
                ),
            ),
            ("subject", models.TextField()),
            ("counted_at", models.DateTimeField()),
            ("worker_id", models.TextField()),
            ("successes", models.IntegerField()),
            ("failures", models.IntegerField()),
        ],
        options={"db_table": "outcome_counts", "default_permissions": ()},
    ),
    migrations.CreateModel(
        name="QueueMinute",
        fields=[
            (
                "pk",
                models.CompositePrimaryKey(
                    "minute",
                    "queue_name",
                    blank=True,
                    editable=False,
                    primary_key=True,
                    serialize=False,
                ),
            ),
            ("minute", models.DateTimeField()),
            ("queue_name", models.TextField()),
            ("completed", models.IntegerField()),
            ("failed", models.IntegerField()),
            ("dead", models.IntegerField()),
            ("started", models.IntegerField()),
            ("pending", models.IntegerField(null=True)),
        ],
        options={"db_table": "queue_minutes", "default_permissions": ()},
    ),
    migrations.CreateModel(
        name="TenantHold",
        fields=[
            ("tenant_id", models.BigIntegerField(primary_key=True, serialize=False)),
            ("held_at", models.DateTimeField()),
            ("had_config", models.BooleanField()),
            ("max_concurrent_jobs", models.IntegerField(null=True)),
        ],
        options={"db_table": "tenant_holds", "default_permissions": ()},
    ),
    migrations.AddField(
        model_name="tenantconfig",
        name="max_enqueue_per_minute",
        field=models.IntegerField(
            blank=True,
            help_text="Empty for no limit. Enforced only if quotas are turned on.",
            null=True,
            verbose_name="max enqueue per minute",
        ),
    ),
]


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0002_format_1_to_2")]

    operations = [RunNamedSQL("0003_data_moves", state_operations=STATE_OPERATIONS)]
