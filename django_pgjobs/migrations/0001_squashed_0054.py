"""Creates a new database in one step. Written by ``make schema``.

A database that has some of the replaced migrations gets the others one by one.
"""

# ruff: noqa: E501

from __future__ import annotations

import datetime

import django.db.models.expressions
import django.db.models.functions.datetime
from django.db import migrations, models

import django_pgjobs.fields

from ._sql import RunNamedSQL

STATE_OPERATIONS = [
    migrations.CreateModel(
        name="CompletedJob",
        fields=[
            (
                "id",
                models.BigIntegerField(
                    editable=False, primary_key=True, serialize=False, verbose_name="id"
                ),
            ),
            (
                "tenant_id",
                models.BigIntegerField(
                    default=0, help_text="0 means no tenant.", verbose_name="tenant"
                ),
            ),
            ("job_name", models.TextField(verbose_name="job")),
            ("queue_name", models.TextField(default="default", verbose_name="queue")),
            ("priority", models.SmallIntegerField(default=0, verbose_name="priority")),
            ("status", django_pgjobs.fields.JobStatusField(verbose_name="status")),
            ("payload", models.JSONField(default=dict, verbose_name="payload")),
            (
                "payload_version",
                models.SmallIntegerField(default=1, verbose_name="payload version"),
            ),
            ("created_at", models.DateTimeField(verbose_name="created at")),
            ("scheduled_at", models.DateTimeField(verbose_name="scheduled at")),
            ("expires_at", models.DateTimeField(null=True, verbose_name="expires at")),
            (
                "started_at",
                models.DateTimeField(
                    help_text="Start of the first attempt.", null=True, verbose_name="started at"
                ),
            ),
            ("attempt", models.IntegerField(default=0, verbose_name="attempt")),
            ("max_attempts", models.IntegerField(default=3, verbose_name="max attempts")),
            (
                "claims",
                models.IntegerField(
                    default=0,
                    help_text="How many times a worker has claimed this job.",
                    verbose_name="claims",
                ),
            ),
            (
                "generation",
                models.IntegerField(
                    default=0, help_text="Increases with each redrive.", verbose_name="generation"
                ),
            ),
            ("locked_by", models.TextField(null=True, verbose_name="worker")),
            (
                "locked_at",
                models.DateTimeField(
                    help_text="Start of the last attempt.", null=True, verbose_name="locked at"
                ),
            ),
            ("fence_token", models.BigIntegerField(null=True, verbose_name="fence token")),
            ("idempotency_key", models.TextField(null=True, verbose_name="idempotency key")),
            ("group_key", models.TextField(null=True, verbose_name="group key")),
            ("batch_id", models.BigIntegerField(null=True, verbose_name="batch")),
            ("meta", models.JSONField(null=True, verbose_name="meta")),
            ("completed_at", models.DateTimeField(verbose_name="completed at")),
            ("error_class", models.TextField(null=True, verbose_name="error class")),
            ("error_message", models.TextField(null=True, verbose_name="error message")),
            ("fingerprint", models.TextField(null=True, verbose_name="fingerprint")),
            ("result", models.JSONField(null=True, verbose_name="result")),
            ("log", models.TextField(null=True, verbose_name="log")),
            ("end_reason", models.TextField(editable=False, null=True)),
            ("cause_id", models.BigIntegerField(editable=False, null=True)),
            ("cause_gate", models.TextField(editable=False, null=True)),
        ],
        options={
            "verbose_name": "finished job",
            "verbose_name_plural": "finished jobs",
            "db_table": "jobs_completed",
        },
    ),
    migrations.CreateModel(
        name="JobAttempt",
        fields=[
            (
                "fence_token",
                models.BigIntegerField(
                    primary_key=True, serialize=False, verbose_name="fence token"
                ),
            ),
            ("job_id", models.BigIntegerField(verbose_name="job id")),
            ("tenant_id", models.BigIntegerField(verbose_name="tenant")),
            ("claim", models.IntegerField(verbose_name="claim")),
            ("generation", models.IntegerField(verbose_name="generation")),
            ("attempt", models.IntegerField(verbose_name="attempt")),
            ("job_name", models.TextField(verbose_name="job")),
            ("queue_name", models.TextField(verbose_name="queue")),
            ("worker_id", models.TextField(verbose_name="worker")),
            ("started_at", models.DateTimeField(verbose_name="started at")),
            ("finished_at", models.DateTimeField(verbose_name="finished at")),
            (
                "outcome",
                models.TextField(
                    choices=[
                        ("completed", "completed"),
                        ("failed", "failed"),
                        ("timeout", "timed out"),
                        ("lost", "lost"),
                        ("snoozed", "snoozed"),
                        ("released", "released"),
                        ("cancelled", "cancelled"),
                    ],
                    verbose_name="outcome",
                ),
            ),
            ("error_class", models.TextField(null=True, verbose_name="error class")),
            ("error_message", models.TextField(null=True, verbose_name="error message")),
            ("traceback", models.TextField(null=True, verbose_name="traceback")),
            ("fingerprint", models.TextField(null=True, verbose_name="fingerprint")),
            ("release", models.TextField(blank=True, default="", verbose_name="release")),
            ("log", models.TextField(null=True, verbose_name="log")),
        ],
        options={
            "verbose_name": "attempt",
            "verbose_name_plural": "attempts",
            "permissions": (("mute_error", "Can mute error groups"),),
            "db_table": "job_attempts",
        },
    ),
    migrations.CreateModel(
        name="ActiveJob",
        fields=[
            (
                "id",
                models.BigIntegerField(
                    editable=False, primary_key=True, serialize=False, verbose_name="id"
                ),
            ),
            (
                "tenant_id",
                models.BigIntegerField(
                    default=0, help_text="0 means no tenant.", verbose_name="tenant"
                ),
            ),
            ("job_name", models.TextField(verbose_name="job")),
            ("queue_name", models.TextField(default="default", verbose_name="queue")),
            ("priority", models.SmallIntegerField(default=0, verbose_name="priority")),
            ("status", django_pgjobs.fields.JobStatusField(verbose_name="status")),
            ("payload", models.JSONField(default=dict, verbose_name="payload")),
            (
                "payload_version",
                models.SmallIntegerField(default=1, verbose_name="payload version"),
            ),
            ("created_at", models.DateTimeField(verbose_name="created at")),
            ("scheduled_at", models.DateTimeField(verbose_name="scheduled at")),
            ("expires_at", models.DateTimeField(null=True, verbose_name="expires at")),
            (
                "started_at",
                models.DateTimeField(
                    help_text="Start of the first attempt.", null=True, verbose_name="started at"
                ),
            ),
            ("attempt", models.IntegerField(default=0, verbose_name="attempt")),
            ("max_attempts", models.IntegerField(default=3, verbose_name="max attempts")),
            (
                "claims",
                models.IntegerField(
                    default=0,
                    help_text="How many times a worker has claimed this job.",
                    verbose_name="claims",
                ),
            ),
            (
                "generation",
                models.IntegerField(
                    default=0, help_text="Increases with each redrive.", verbose_name="generation"
                ),
            ),
            ("locked_by", models.TextField(null=True, verbose_name="worker")),
            (
                "locked_at",
                models.DateTimeField(
                    help_text="Start of the last attempt.", null=True, verbose_name="locked at"
                ),
            ),
            ("fence_token", models.BigIntegerField(null=True, verbose_name="fence token")),
            ("idempotency_key", models.TextField(null=True, verbose_name="idempotency key")),
            ("group_key", models.TextField(null=True, verbose_name="group key")),
            ("batch_id", models.BigIntegerField(null=True, verbose_name="batch")),
            ("meta", models.JSONField(null=True, verbose_name="meta")),
            (
                "priority_worth",
                models.BigIntegerField(
                    default=70368744177664,
                    help_text="The wait time, in milliseconds, that equals one priority level.",
                    verbose_name="priority step",
                ),
            ),
            (
                "claim_order",
                django_pgjobs.fields.ComputedField(
                    db_persist=True,
                    expression=django.db.models.expressions.RawSQL(
                        "(date_part('epoch', scheduled_at - '2020-01-01 00:00:00+00'::timestamptz) * 1000)::bigint - priority * priority_worth",
                        (),
                    ),
                    output_field=models.BigIntegerField(),
                    verbose_name="claim order",
                ),
            ),
            ("epoch", models.BigIntegerField(verbose_name="epoch")),
            ("lease_expires", models.DateTimeField(null=True, verbose_name="lease expires")),
            (
                "losses",
                models.SmallIntegerField(
                    default=0,
                    help_text="Processes that died while running this job since its last recorded outcome.",
                    verbose_name="lost attempts",
                ),
            ),
            (
                "cancel_requested",
                models.BooleanField(default=False, verbose_name="cancel requested"),
            ),
            ("cancel_reason", models.TextField(null=True, verbose_name="cancel reason")),
            ("progress", models.JSONField(null=True, verbose_name="progress")),
            ("is_probe", models.BooleanField(default=False, verbose_name="is a probe")),
            ("held_by", models.TextField(db_collation="C", null=True, verbose_name="blocked by")),
            ("held_cost", models.IntegerField(null=True, verbose_name="permits needed")),
            ("inspect_until", models.DateTimeField(editable=False, null=True)),
            ("inspection", models.JSONField(editable=False, null=True)),
            ("advanced_at", models.DateTimeField(editable=False, null=True)),
            ("cancel_end_reason", models.TextField(editable=False, null=True)),
            ("cancel_cause_id", models.BigIntegerField(editable=False, null=True)),
            ("baseline", models.FloatField(editable=False, null=True)),
            ("baseline_at", models.DateTimeField(editable=False, null=True)),
        ],
        options={
            "verbose_name": "active job",
            "verbose_name_plural": "active jobs",
            "db_table": "jobs_active",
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
    migrations.CreateModel(
        name="Breaker",
        fields=[
            ("name", models.TextField(primary_key=True, serialize=False, verbose_name="name")),
            ("keyed_by", models.TextField(null=True, verbose_name="parent breaker")),
            ("job_names", django_pgjobs.fields.TextListField(verbose_name="jobs")),
            (
                "state",
                models.TextField(
                    choices=[("closed", "closed"), ("open", "open"), ("half_open", "half-open")],
                    default="closed",
                    verbose_name="state",
                ),
            ),
            ("reason", models.TextField(blank=True, default="", verbose_name="reason")),
            ("opened_at", models.DateTimeField(null=True, verbose_name="opened at")),
            (
                "changed_at",
                models.DateTimeField(
                    db_default=django.db.models.functions.datetime.Now(), verbose_name="changed at"
                ),
            ),
            ("changed_by", models.TextField(blank=True, default="", verbose_name="changed by")),
            (
                "retry_at",
                models.DateTimeField(
                    help_text="If empty, it stays open until closed manually.",
                    null=True,
                    verbose_name="next probe at",
                ),
            ),
            ("failure_ratio", models.FloatField(verbose_name="failure ratio")),
            ("minimum", models.IntegerField(verbose_name="minimum")),
            ("period", models.DurationField(verbose_name="period")),
            ("cooldown", models.DurationField(verbose_name="cooldown")),
            ("probes", models.IntegerField(verbose_name="probes")),
            ("streak", django_pgjobs.fields.IdListField(editable=False, null=True)),
            ("failing_since", models.DateTimeField(editable=False, null=True)),
            ("failed_probes", models.IntegerField(editable=False, null=True)),
        ],
        options={
            "verbose_name": "breaker",
            "verbose_name_plural": "breakers",
            "db_table": "breakers",
            "permissions": (("manage_breaker", "Can open and close breakers"),),
        },
    ),
    migrations.CreateModel(
        name="DatabaseState",
        fields=[
            (
                "id",
                models.SmallIntegerField(
                    default=1, primary_key=True, serialize=False, verbose_name="id"
                ),
            ),
            ("read_at", models.DateTimeField(verbose_name="read at")),
            ("facts", models.JSONField(verbose_name="facts")),
        ],
        options={
            "verbose_name": "database health",
            "verbose_name_plural": "database health",
            "db_table": "database_state",
        },
    ),
    migrations.CreateModel(
        name="CronSchedule",
        fields=[
            ("id", models.BigAutoField(primary_key=True, serialize=False, verbose_name="id")),
            ("name", models.TextField(verbose_name="name")),
            ("job_name", models.TextField(verbose_name="job")),
            ("cron_expression", models.TextField(verbose_name="cron expression")),
            ("timezone", models.TextField(default="UTC", verbose_name="time zone")),
            (
                "tenant_id",
                models.BigIntegerField(default=0, help_text="0 for none.", verbose_name="tenant"),
            ),
            (
                "queue_name",
                models.TextField(
                    blank=True,
                    default="",
                    help_text="Defaults to the job's setting.",
                    verbose_name="queue",
                ),
            ),
            (
                "priority",
                models.SmallIntegerField(
                    blank=True,
                    help_text="Defaults to the job's setting.",
                    null=True,
                    verbose_name="priority",
                ),
            ),
            (
                "max_attempts",
                models.IntegerField(
                    blank=True,
                    help_text="Defaults to the job's setting.",
                    null=True,
                    verbose_name="max attempts",
                ),
            ),
            ("payload", models.JSONField(blank=True, default=dict, verbose_name="payload")),
            (
                "payload_version",
                models.SmallIntegerField(default=1, verbose_name="payload version"),
            ),
            (
                "catch_up",
                models.TextField(
                    choices=[
                        ("skip", "run only the latest"),
                        ("catch_up", "run each one"),
                        ("collapse", "run one job for all of them"),
                    ],
                    default="skip",
                    verbose_name="missed runs",
                ),
            ),
            (
                "catch_up_limit",
                models.IntegerField(
                    default=100,
                    help_text="How many missed runs to enqueue or list in the job's meta, 1 to 1000.",
                    verbose_name="max missed runs",
                ),
            ),
            (
                "overlap",
                models.TextField(
                    choices=[
                        ("allow", "run anyway"),
                        ("skip", "skip the run"),
                        ("queue_one", "run once after it finishes"),
                    ],
                    default="allow",
                    verbose_name="if the previous job is unfinished",
                ),
            ),
            (
                "jitter",
                models.DurationField(
                    default=datetime.timedelta(0),
                    help_text="Delay each job by up to this long. At most one day.",
                    verbose_name="jitter",
                ),
            ),
            (
                "expires",
                models.DurationField(
                    blank=True,
                    help_text="Cancel a job that has not started this long after it is due. Empty for never.",
                    null=True,
                    verbose_name="expires",
                ),
            ),
            ("enabled", models.BooleanField(default=True, verbose_name="enabled")),
            (
                "owner",
                models.TextField(
                    blank=True, default="", editable=False, verbose_name="declared by"
                ),
            ),
            (
                "removed_at",
                models.DateTimeField(
                    blank=True, editable=False, null=True, verbose_name="removed from code at"
                ),
            ),
            (
                "active_since",
                models.DateTimeField(
                    db_default=django.db.models.functions.datetime.Now(),
                    editable=False,
                    verbose_name="active since",
                ),
            ),
            (
                "last_slot_at",
                models.DateTimeField(
                    blank=True, editable=False, null=True, verbose_name="last scheduled time"
                ),
            ),
            (
                "next_run_at",
                models.DateTimeField(
                    blank=True, editable=False, null=True, verbose_name="next run at"
                ),
            ),
            (
                "queued_slot_at",
                models.DateTimeField(
                    blank=True, editable=False, null=True, verbose_name="queued run"
                ),
            ),
            (
                "last_run_at",
                models.DateTimeField(
                    blank=True, editable=False, null=True, verbose_name="last run at"
                ),
            ),
            (
                "last_job_id",
                models.BigIntegerField(
                    blank=True, editable=False, null=True, verbose_name="last job"
                ),
            ),
            (
                "problem",
                models.TextField(blank=True, default="", editable=False, verbose_name="problem"),
            ),
            (
                "created_at",
                models.DateTimeField(
                    db_default=django.db.models.functions.datetime.Now(),
                    editable=False,
                    verbose_name="created at",
                ),
            ),
            ("start_at", models.DateTimeField(blank=True, null=True, verbose_name="start")),
            ("end_at", models.DateTimeField(blank=True, null=True, verbose_name="end")),
            (
                "one_at_a_time",
                models.BooleanField(blank=True, null=True, verbose_name="one run at a time"),
            ),
        ],
        options={
            "verbose_name": "schedule",
            "verbose_name_plural": "schedules",
            "db_table": "cron_schedules",
            "permissions": (
                ("pause_schedule", "Can pause and resume schedules"),
                ("run_schedule", "Can run schedules manually"),
            ),
            "constraints": [
                models.UniqueConstraint(fields=("name", "tenant_id"), name="cron_schedules_name")
            ],
        },
    ),
    migrations.CreateModel(
        name="JobWorker",
        fields=[
            (
                "worker_id",
                models.TextField(primary_key=True, serialize=False, verbose_name="worker"),
            ),
            ("hostname", models.TextField(verbose_name="host name")),
            ("pid", models.IntegerField(verbose_name="process id")),
            ("queues", django_pgjobs.fields.TextListField(verbose_name="queues")),
            ("concurrency", models.IntegerField(verbose_name="concurrency")),
            ("running", models.IntegerField(default=0, verbose_name="running")),
            ("started_at", models.DateTimeField(verbose_name="started at")),
            ("heartbeat_at", models.DateTimeField(verbose_name="last seen")),
            ("channel", models.TextField(null=True, verbose_name="channel")),
            (
                "idle_queues",
                django_pgjobs.fields.TextListField(default=list, verbose_name="idle for queues"),
            ),
            ("idle_since", models.DateTimeField(null=True, verbose_name="idle since")),
            ("release", models.TextField(blank=True, default="", verbose_name="release")),
            ("memory_bytes", models.BigIntegerField(default=0, verbose_name="memory")),
            ("slots", models.JSONField(default=dict, verbose_name="slots by queue")),
            ("is_draining", models.BooleanField(default=False, verbose_name="draining")),
            ("schedule_owner", models.TextField(null=True)),
            ("unsynced_schedules", django_pgjobs.fields.TextListField(null=True)),
            ("unsynced_since", models.DateTimeField(null=True)),
            ("is_stopping", models.BooleanField(default=False)),
        ],
        options={
            "permissions": (
                ("manage_worker", "Can drain workers and requeue jobs of unresponsive workers"),
            ),
            "verbose_name": "worker",
            "verbose_name_plural": "workers",
            "db_table": "job_workers",
        },
    ),
    migrations.CreateModel(
        name="AuditEntry",
        fields=[
            ("id", models.BigAutoField(primary_key=True, serialize=False, verbose_name="id")),
            (
                "acted_at",
                models.DateTimeField(
                    db_default=django.db.models.functions.datetime.Now(), verbose_name="time"
                ),
            ),
            ("actor", models.TextField(verbose_name="actor")),
            ("act", models.TextField(verbose_name="action")),
            ("subject", models.TextField(verbose_name="subject")),
            ("jobs", models.IntegerField(null=True, verbose_name="jobs")),
            ("tenants", django_pgjobs.fields.IdListField(null=True, verbose_name="tenants")),
            ("reason", models.TextField(blank=True, default="", verbose_name="reason")),
            ("details", models.JSONField(blank=True, default=dict, verbose_name="details")),
            ("origin", models.TextField(blank=True, default="", verbose_name="origin")),
            ("part_of", models.BigIntegerField(null=True, verbose_name="part of")),
        ],
        options={
            "verbose_name": "audit entry",
            "verbose_name_plural": "audit log",
            "db_table": "admin_audit_log",
        },
    ),
    migrations.CreateModel(
        name="BulkAct",
        fields=[
            ("id", models.BigIntegerField(primary_key=True, serialize=False, verbose_name="id")),
            ("act", models.TextField(verbose_name="action")),
            (
                "asked_at",
                models.DateTimeField(
                    db_default=django.db.models.functions.datetime.Now(),
                    verbose_name="requested at",
                ),
            ),
            ("asked_by", models.TextField(verbose_name="requested by")),
            ("reason", models.TextField(verbose_name="reason")),
            ("wanted", models.JSONField(verbose_name="filter")),
            ("options", models.JSONField(default=dict, verbose_name="options")),
            ("tenants", django_pgjobs.fields.IdListField(null=True, verbose_name="tenants")),
            ("rate", models.FloatField(null=True, verbose_name="jobs per second")),
            ("trial", models.IntegerField(default=0, verbose_name="trial size")),
            ("tolerance", models.FloatField(null=True, verbose_name="tolerance")),
            ("total", models.IntegerField(verbose_name="total")),
            ("until_id", models.BigIntegerField(verbose_name="until id")),
            ("after_id", models.BigIntegerField(default=0, verbose_name="after id")),
            ("done", models.IntegerField(default=0, verbose_name="done")),
            ("skipped", models.IntegerField(default=0, verbose_name="skipped")),
            ("watched", django_pgjobs.fields.IdListField(default=list, verbose_name="watched")),
            (
                "stepped_at",
                models.DateTimeField(
                    db_default=django.db.models.functions.datetime.Now(),
                    verbose_name="last batch at",
                ),
            ),
            ("ended_at", models.DateTimeField(null=True, verbose_name="finished at")),
            ("stopped", models.JSONField(default=dict, verbose_name="stop reason")),
        ],
        options={
            "verbose_name": "bulk action",
            "verbose_name_plural": "bulk actions",
            "db_table": "bulk_acts",
        },
    ),
    migrations.CreateModel(
        name="JobBatch",
        fields=[
            (
                "id",
                models.BigIntegerField(
                    editable=False, primary_key=True, serialize=False, verbose_name="id"
                ),
            ),
            ("name", models.TextField(blank=True, default="", verbose_name="name")),
            (
                "created_at",
                models.DateTimeField(
                    db_default=django.db.models.functions.datetime.Now(), verbose_name="created at"
                ),
            ),
            ("outsiders", models.JSONField(default=list, editable=False)),
            ("purged", models.IntegerField(default=0, editable=False)),
            ("is_closed", models.BooleanField(default=False, editable=False)),
            ("is_chronological", models.BooleanField(editable=False, null=True)),
            ("cancelled_at", models.DateTimeField(editable=False, null=True)),
            ("cancelled_tenants", django_pgjobs.fields.IdListField(editable=False, null=True)),
        ],
        options={
            "verbose_name": "batch",
            "verbose_name_plural": "batches",
            "db_table": "job_batches",
        },
    ),
    migrations.CreateModel(
        name="JobCursor",
        fields=[
            (
                "job_id",
                models.BigIntegerField(primary_key=True, serialize=False, verbose_name="job id"),
            ),
            ("fence_token", models.BigIntegerField(verbose_name="fence token")),
            ("cursor", models.JSONField(null=True, verbose_name="cursor")),
            ("after_step", models.IntegerField(null=True)),
            ("saved_at", models.DateTimeField(null=True)),
        ],
        options={
            "verbose_name": "cursor",
            "verbose_name_plural": "cursors",
            "db_table": "job_cursors",
        },
    ),
    migrations.CreateModel(
        name="Limit",
        fields=[
            ("name", models.TextField(primary_key=True, serialize=False, verbose_name="name")),
            ("at_a_time", models.IntegerField(null=True, verbose_name="declared concurrency")),
            (
                "per_period",
                models.IntegerField(null=True, verbose_name="declared jobs per period"),
            ),
            (
                "period",
                models.DurationField(
                    default=datetime.timedelta(seconds=60), verbose_name="period"
                ),
            ),
            (
                "at_a_time_override",
                models.IntegerField(blank=True, null=True, verbose_name="concurrency"),
            ),
            (
                "per_period_override",
                models.IntegerField(blank=True, null=True, verbose_name="jobs per period"),
            ),
        ],
        options={
            "verbose_name": "limit",
            "verbose_name_plural": "limits",
            "db_table": "limits",
        },
    ),
    migrations.CreateModel(
        name="QueueConfig",
        fields=[
            (
                "queue_name",
                models.TextField(primary_key=True, serialize=False, verbose_name="queue"),
            ),
            ("paused", models.BooleanField(default=False, verbose_name="paused")),
            ("paused_at", models.DateTimeField(blank=True, null=True, verbose_name="paused at")),
            ("paused_by", models.TextField(blank=True, default="", verbose_name="paused by")),
            (
                "pause_reason",
                models.TextField(blank=True, default="", verbose_name="pause reason"),
            ),
            (
                "paused_until",
                models.DateTimeField(blank=True, null=True, verbose_name="paused until"),
            ),
            (
                "priority_aging",
                models.DurationField(
                    blank=True,
                    help_text="A waiting job gains one priority level each time this period passes. Leave empty for strict priority order. Applies only to jobs enqueued from now on.",
                    null=True,
                    verbose_name="priority aging",
                ),
            ),
            (
                "target",
                models.DurationField(
                    blank=True,
                    help_text="Report a problem when a job is pending for longer. Defaults to 5 minutes.",
                    null=True,
                    verbose_name="target wait time",
                ),
            ),
        ],
        options={
            "verbose_name": "queue",
            "verbose_name_plural": "queues",
            "db_table": "queue_config",
            "permissions": (("pause_queue", "Can pause and resume queues"),),
        },
    ),
    migrations.CreateModel(
        name="Quota",
        fields=[
            ("id", models.BigAutoField(primary_key=True, serialize=False)),
            (
                "tenant_id",
                models.BigIntegerField(
                    blank=True,
                    help_text="Empty for all tenants together.",
                    null=True,
                    verbose_name="tenant",
                ),
            ),
            (
                "queue_name",
                models.TextField(
                    blank=True,
                    default="",
                    help_text="Empty for all queues together.",
                    verbose_name="queue",
                ),
            ),
            (
                "below_priority",
                models.SmallIntegerField(
                    blank=True,
                    help_text="Reject only jobs with a priority below this. Empty for all priorities.",
                    null=True,
                    verbose_name="below priority",
                ),
            ),
            (
                "max_enqueue_per_minute",
                models.IntegerField(
                    blank=True,
                    help_text="Empty for no limit.",
                    null=True,
                    verbose_name="max enqueues per minute",
                ),
            ),
            (
                "max_pending_jobs",
                models.IntegerField(
                    blank=True,
                    help_text="Only jobs that wait for a worker, not blocked jobs. Empty for no limit.",
                    null=True,
                    verbose_name="max pending jobs",
                ),
            ),
            (
                "pending_jobs",
                models.IntegerField(editable=False, null=True, verbose_name="pending jobs"),
            ),
            (
                "counted_at",
                models.DateTimeField(editable=False, null=True, verbose_name="counted at"),
            ),
            ("backlog", models.IntegerField(editable=False, null=True, verbose_name="backlog")),
            (
                "backlog_counted_at",
                models.DateTimeField(editable=False, null=True, verbose_name="backlog counted at"),
            ),
            (
                "max_backlog",
                models.IntegerField(
                    blank=True,
                    help_text="Jobs that are due and not running, including blocked jobs and retries. Empty for no limit.",
                    null=True,
                    verbose_name="max backlog",
                ),
            ),
        ],
        options={
            "verbose_name": "quota",
            "verbose_name_plural": "quotas",
            "db_table": "enqueue_quotas",
        },
    ),
    migrations.CreateModel(
        name="TenantConfig",
        fields=[
            (
                "tenant_id",
                models.BigIntegerField(primary_key=True, serialize=False, verbose_name="tenant"),
            ),
            (
                "max_concurrent_jobs",
                models.IntegerField(
                    blank=True,
                    help_text="Empty for no limit.",
                    null=True,
                    verbose_name="max concurrent jobs",
                ),
            ),
            (
                "quota_weight",
                models.IntegerField(
                    default=10,
                    help_text="Relative share of workers, 1 to 1000.",
                    verbose_name="fair-share weight",
                ),
            ),
            (
                "priority_boost",
                models.SmallIntegerField(
                    default=0,
                    help_text="From -10 to 10. Each step up doubles the share; each step down halves it.",
                    verbose_name="priority boost",
                ),
            ),
            (
                "max_enqueue_per_minute",
                models.IntegerField(
                    blank=True,
                    help_text="Empty for no limit.",
                    null=True,
                    verbose_name="max enqueues per minute",
                ),
            ),
            (
                "paused_until",
                models.DateTimeField(editable=False, null=True, verbose_name="paused until"),
            ),
            (
                "cap_after_pause",
                models.IntegerField(editable=False, null=True, verbose_name="cap after the pause"),
            ),
        ],
        options={
            "verbose_name": "tenant",
            "verbose_name_plural": "tenants",
            "db_table": "tenant_config",
        },
    ),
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
        options={
            "db_table": "claim_floors",
            "default_permissions": (),
        },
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
            ("status", django_pgjobs.fields.JobStatusField(null=True)),
            ("took", models.DurationField(null=True)),
        ],
        options={
            "db_table": "cron_runs",
            "default_permissions": (),
        },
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
        options={
            "db_table": "enqueue_counts",
            "default_permissions": (),
        },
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
            ("status", django_pgjobs.fields.JobStatusField(null=True)),
            ("result", models.JSONField(null=True)),
            ("fingerprint", models.TextField(null=True)),
            ("parent_name", models.TextField(null=True)),
        ],
        options={
            "db_table": "job_dependencies",
            "default_permissions": (),
        },
    ),
    migrations.CreateModel(
        name="JobHook",
        fields=[
            ("job_name", models.TextField(primary_key=True, serialize=False)),
            ("hook_name", models.TextField()),
            ("arguments", django_pgjobs.fields.TextListField(null=True)),
            ("queue_name", models.TextField()),
            ("priority", models.SmallIntegerField()),
            ("max_attempts", models.IntegerField()),
            ("version", models.SmallIntegerField()),
        ],
        options={
            "db_table": "job_hooks",
            "default_permissions": (),
        },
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
        options={
            "db_table": "job_keys",
            "default_permissions": (),
        },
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
        options={
            "db_table": "job_places",
            "default_permissions": (),
        },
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
        options={
            "db_table": "job_seats",
            "default_permissions": (),
        },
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
        options={
            "db_table": "job_statistics",
            "default_permissions": (),
        },
    ),
    migrations.CreateModel(
        name="KeptEpoch",
        fields=[
            ("epoch", models.BigIntegerField(primary_key=True, serialize=False)),
        ],
        options={
            "db_table": "kept_epochs",
            "default_permissions": (),
        },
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
            ("last_tenant", models.BigIntegerField(null=True)),
        ],
        options={
            "db_table": "limit_uses",
            "default_permissions": (),
        },
    ),
    migrations.CreateModel(
        name="MaintenanceLeader",
        fields=[
            ("name", models.TextField(primary_key=True, serialize=False)),
            ("leader_id", models.TextField()),
            ("expires_at", models.DateTimeField()),
        ],
        options={
            "db_table": "maintenance_leader",
            "default_permissions": (),
        },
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
        options={
            "db_table": "muted_errors",
            "default_permissions": (),
        },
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
        options={
            "db_table": "outcome_counts",
            "default_permissions": (),
        },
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
        options={
            "db_table": "queue_minutes",
            "default_permissions": (),
        },
    ),
    migrations.CreateModel(
        name="TenantHold",
        fields=[
            ("tenant_id", models.BigIntegerField(primary_key=True, serialize=False)),
            ("held_at", models.DateTimeField()),
            ("had_config", models.BooleanField()),
            ("max_concurrent_jobs", models.IntegerField(null=True)),
        ],
        options={
            "db_table": "tenant_holds",
            "default_permissions": (),
        },
    ),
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
            ("status", django_pgjobs.fields.JobStatusField()),
            ("job_name", models.TextField()),
            ("result", models.JSONField(null=True)),
            ("fingerprint", models.TextField(null=True)),
            ("completed_at", models.DateTimeField(null=True)),
        ],
        options={
            "db_table": "pgjobs_batch_outcomes",
            "default_permissions": (),
        },
    ),
    migrations.CreateModel(
        name="GateChange",
        fields=[
            ("gate", models.TextField(db_collation="C", primary_key=True, serialize=False)),
        ],
        options={
            "db_table": "pgjobs_gate_changes",
            "default_permissions": (),
        },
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
        options={
            "db_table": "pgjobs_reservations",
            "default_permissions": (),
        },
    ),
    migrations.CreateModel(
        name="JobPause",
        fields=[
            ("job_name", models.TextField(primary_key=True, serialize=False)),
            ("job_names", django_pgjobs.fields.TextListField()),
            (
                "paused_at",
                models.DateTimeField(db_default=django.db.models.functions.datetime.Now()),
            ),
            ("paused_by", models.TextField(default="")),
            ("pause_reason", models.TextField(default="")),
            ("paused_until", models.DateTimeField(null=True)),
        ],
        options={
            "db_table": "pgjobs_job_pauses",
            "default_permissions": (),
        },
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
        options={
            "db_table": "pgjobs_job_periods",
            "default_permissions": (),
        },
    ),
    migrations.CreateModel(
        name="AlertState",
        fields=[
            ("id", models.SmallIntegerField(primary_key=True, serialize=False)),
            ("watcher_id", models.TextField()),
            ("expires_at", models.DateTimeField()),
            ("state", models.JSONField()),
        ],
        options={
            "db_table": "pgjobs_alerts",
            "default_permissions": (),
        },
    ),
    migrations.CreateModel(
        name="CeleryResult",
        fields=[
            ("key", models.TextField(primary_key=True, serialize=False)),
            ("is_success", models.BooleanField()),
            ("result", models.BinaryField()),
            ("expires_at", models.DateTimeField(null=True)),
        ],
        options={
            "db_table": "pgjobs_celery_results",
            "default_permissions": (),
        },
    ),
    migrations.CreateModel(
        name="CeleryChord",
        fields=[
            ("group_id", models.TextField(primary_key=True, serialize=False)),
            ("size", models.IntegerField(null=True)),
            ("returned", models.IntegerField()),
            ("expires_at", models.DateTimeField(null=True)),
        ],
        options={
            "db_table": "pgjobs_celery_chords",
            "default_permissions": (),
        },
    ),
    migrations.CreateModel(
        name="CeleryChordPart",
        fields=[
            (
                "pk",
                models.CompositePrimaryKey(
                    "group_id",
                    "is_addition",
                    "task_id",
                    blank=True,
                    editable=False,
                    primary_key=True,
                    serialize=False,
                ),
            ),
            ("group_id", models.TextField()),
            ("task_id", models.TextField()),
            ("is_addition", models.BooleanField()),
            ("position", models.IntegerField(null=True)),
            ("is_success", models.BooleanField()),
            ("result", models.BinaryField()),
        ],
        options={
            "db_table": "pgjobs_celery_chord_parts",
            "default_permissions": (),
        },
    ),
    migrations.CreateModel(
        name="CeleryRevocation",
        fields=[
            ("key", models.TextField(primary_key=True, serialize=False)),
            ("revoked_at", models.DateTimeField()),
        ],
        options={
            "db_table": "pgjobs_celery_revocations",
            "default_permissions": (),
        },
    ),
    migrations.CreateModel(
        name="JobStep",
        fields=[
            (
                "pk",
                models.CompositePrimaryKey(
                    "job_id", "name", blank=True, editable=False, primary_key=True, serialize=False
                ),
            ),
            ("job_id", models.BigIntegerField()),
            ("tenant_id", models.BigIntegerField()),
            ("started_at", models.DateTimeField()),
            ("finished_at", models.DateTimeField(null=True)),
            ("deadline", models.DateTimeField(null=True)),
            ("awaited_id", models.BigIntegerField(null=True)),
            ("position", models.IntegerField()),
            ("claim", models.IntegerField()),
            ("timed_out", models.BooleanField(db_default=False)),
            ("is_watched", models.BooleanField(db_default=False)),
            ("name", models.TextField()),
            ("kind", models.TextField()),
            ("result", models.TextField(null=True)),
            ("error", models.TextField(null=True)),
            ("retries", models.IntegerField(null=True)),
            ("topics", models.JSONField(null=True)),
            ("message", models.TextField(null=True)),
            ("unreached_at", models.DateTimeField(null=True)),
            ("started_generation", models.IntegerField(null=True)),
            ("fatal_claim", models.IntegerField(null=True)),
            ("stopped_early", models.BooleanField(null=True)),
            ("is_unstorable", models.BooleanField(null=True)),
            ("replayed_as", models.TextField(null=True)),
        ],
        options={
            "db_table": "pgjobs_steps",
            "default_permissions": (),
        },
    ),
    migrations.CreateModel(
        name="JobMessage",
        fields=[
            (
                "pk",
                models.CompositePrimaryKey(
                    "job_id", "name", blank=True, editable=False, primary_key=True, serialize=False
                ),
            ),
            ("job_id", models.BigIntegerField()),
            ("tenant_id", models.BigIntegerField()),
            ("sent_at", models.DateTimeField()),
            ("is_new", models.BooleanField()),
            ("name", models.TextField()),
            ("payload", models.TextField(null=True)),
            ("topic", models.TextField(null=True)),
            ("key", models.TextField(null=True)),
            ("position", models.IntegerField(null=True)),
        ],
        options={
            "db_table": "pgjobs_messages",
            "default_permissions": (),
        },
    ),
    migrations.CreateModel(
        name="CeleryBusMessage",
        fields=[
            (
                "pk",
                models.CompositePrimaryKey(
                    "exchange",
                    "transaction_id",
                    "position",
                    blank=True,
                    editable=False,
                    primary_key=True,
                    serialize=False,
                ),
            ),
            ("exchange", models.TextField()),
            ("transaction_id", models.BigIntegerField()),
            ("position", models.IntegerField()),
            ("routing_key", models.TextField()),
            ("sender", models.TextField()),
            ("sent_at", models.DateTimeField()),
            ("payload", models.TextField()),
        ],
        options={
            "db_table": "pgjobs_celery_bus",
            "default_permissions": (),
        },
    ),
    migrations.CreateModel(
        name="IdRange",
        fields=[
            (
                "pk",
                models.CompositePrimaryKey(
                    "part",
                    "starts_at",
                    blank=True,
                    editable=False,
                    primary_key=True,
                    serialize=False,
                ),
            ),
            ("part", models.IntegerField()),
            ("starts_at", models.DateTimeField()),
            ("ends_at", models.DateTimeField()),
            ("measured_at", models.DateTimeField()),
            ("first_id", models.BigIntegerField(null=True)),
            ("last_id", models.BigIntegerField(null=True)),
        ],
        options={
            "db_table": "pgjobs_id_ranges",
            "abstract": False,
            "default_permissions": (),
        },
    ),
    migrations.CreateModel(
        name="OutputPiece",
        fields=[
            (
                "pk",
                models.CompositePrimaryKey(
                    "job_id",
                    "claim",
                    "number",
                    blank=True,
                    editable=False,
                    primary_key=True,
                    serialize=False,
                ),
            ),
            ("job_id", models.BigIntegerField()),
            ("tenant_id", models.BigIntegerField()),
            ("claim", models.IntegerField()),
            ("number", models.IntegerField()),
            ("step", models.IntegerField()),
            ("in_step", models.BooleanField()),
            ("is_closed", models.BooleanField()),
            ("is_cut", models.BooleanField()),
            ("text", models.TextField()),
            ("plain_length", models.IntegerField(null=True)),
            ("is_discard", models.BooleanField(null=True)),
        ],
        options={
            "db_table": "pgjobs_output",
            "default_permissions": (),
        },
    ),
    migrations.CreateModel(
        name="JobDeclaration",
        fields=[
            ("job_name", models.TextField(primary_key=True, serialize=False)),
            ("queue_name", models.TextField(null=True)),
            ("priority", models.SmallIntegerField(null=True)),
            ("max_attempts", models.IntegerField(null=True)),
            ("payload_version", models.SmallIntegerField(null=True)),
            ("unique_for", models.DurationField(null=True)),
            ("unique_by", django_pgjobs.fields.TextListField(null=True)),
            ("group_by", django_pgjobs.fields.TextListField(null=True)),
            ("key_defaults", models.JSONField()),
            ("tenant_by", models.TextField(null=True)),
        ],
        options={
            "db_table": "pgjobs_declarations",
            "default_permissions": (),
        },
    ),
    migrations.CreateModel(
        name="EnvironmentMark",
        fields=[
            ("id", models.SmallIntegerField(primary_key=True, serialize=False)),
            ("name", models.TextField()),
        ],
        options={
            "db_table": "pgjobs_environment",
            "default_permissions": (),
        },
    ),
    migrations.CreateModel(
        name="LimitOverride",
        fields=[
            ("gate", models.TextField(primary_key=True, serialize=False)),
            ("concurrency", models.IntegerField(null=True)),
            ("per_period", models.IntegerField(null=True)),
        ],
        options={
            "db_table": "pgjobs_limit_overrides",
            "default_permissions": (),
        },
    ),
    migrations.CreateModel(
        name="Ticket",
        fields=[
            (
                "pk",
                models.CompositePrimaryKey(
                    "job_id", "gate", blank=True, editable=False, primary_key=True, serialize=False
                ),
            ),
            ("job_id", models.BigIntegerField()),
            ("gate", models.TextField(db_collation="C")),
            ("cost", models.IntegerField()),
            ("has_turn", models.BooleanField()),
            ("expires_at", models.DateTimeField()),
        ],
        options={
            "db_table": "pgjobs_tickets",
            "default_permissions": (),
        },
    ),
    migrations.CreateModel(
        name="RunTime",
        fields=[
            (
                "pk",
                models.CompositePrimaryKey(
                    "job_name",
                    "job_id",
                    blank=True,
                    editable=False,
                    primary_key=True,
                    serialize=False,
                ),
            ),
            ("job_name", models.TextField()),
            ("job_id", models.BigIntegerField()),
            ("started_at", models.DateTimeField(null=True)),
            ("locked_at", models.DateTimeField(null=True)),
            ("completed_at", models.DateTimeField()),
        ],
        options={
            "db_table": "pgjobs_run_times",
            "default_permissions": (),
        },
    ),
    migrations.CreateModel(
        name="Recovery",
        fields=[
            (
                "pk",
                models.CompositePrimaryKey(
                    "failed_id",
                    "job_id",
                    blank=True,
                    editable=False,
                    primary_key=True,
                    serialize=False,
                ),
            ),
            ("failed_id", models.BigIntegerField()),
            ("job_id", models.BigIntegerField()),
            ("completed_at", models.DateTimeField()),
        ],
        options={
            "db_table": "pgjobs_recoveries",
            "default_permissions": (),
        },
    ),
    migrations.CreateModel(
        name="Origin",
        fields=[
            ("id", models.SmallIntegerField(primary_key=True, serialize=False)),
            ("cluster_id", models.TextField()),
            ("database_name", models.TextField()),
            ("storage_id", models.TextField()),
        ],
        options={
            "db_table": "pgjobs_origin",
            "default_permissions": (),
        },
    ),
    migrations.CreateModel(
        name="MaintenanceState",
        fields=[
            ("id", models.SmallIntegerField(primary_key=True, serialize=False)),
            ("stand_in_since", models.DateTimeField(null=True)),
            ("stand_in_seen_at", models.DateTimeField(null=True)),
            ("files_swept_at", models.DateTimeField(null=True)),
        ],
        options={
            "db_table": "pgjobs_maintenance",
            "default_permissions": (),
        },
    ),
    migrations.CreateModel(
        name="FormPost",
        fields=[
            ("digest", models.TextField(primary_key=True, serialize=False)),
            ("posted_at", models.DateTimeField()),
            ("result", models.BinaryField(null=True)),
        ],
        options={
            "db_table": "pgjobs_form_posts",
            "default_permissions": (),
        },
    ),
]


class Migration(migrations.Migration):
    initial = True
    replaces = [
        ("django_pgjobs", "0001_initial"),
        ("django_pgjobs", "0002_format_1_to_2"),
        ("django_pgjobs", "0003_data_moves"),
        ("django_pgjobs", "0004_gates"),
        ("django_pgjobs", "0005_labels"),
        ("django_pgjobs", "0006_job_names"),
        ("django_pgjobs", "0007_inspections"),
        ("django_pgjobs", "0008_alerts"),
        ("django_pgjobs", "0009_celery"),
        ("django_pgjobs", "0010_steps"),
        ("django_pgjobs", "0011_unneeded_jobs"),
        ("django_pgjobs", "0012_step_failures"),
        ("django_pgjobs", "0013_celery_bus"),
        ("django_pgjobs", "0014_history_lookups"),
        ("django_pgjobs", "0015_enqueue_functions"),
        ("django_pgjobs", "0016_unsynced_schedules"),
        ("django_pgjobs", "0017_expired_keys"),
        ("django_pgjobs", "0018_progress_times"),
        ("django_pgjobs", "0019_plans"),
        ("django_pgjobs", "0020_output"),
        ("django_pgjobs", "0021_end_reasons"),
        ("django_pgjobs", "0022_stopping_workers"),
        ("django_pgjobs", "0023_declarations"),
        ("django_pgjobs", "0024_edit_triggers"),
        ("django_pgjobs", "0025_limit_turns"),
        ("django_pgjobs", "0026_sealed_output"),
        ("django_pgjobs", "0027_names_index"),
        ("django_pgjobs", "0028_discarded_output"),
        ("django_pgjobs", "0029_progress_baseline"),
        ("django_pgjobs", "0030_plans"),
        ("django_pgjobs", "0031_plans"),
        ("django_pgjobs", "0032_plans"),
        ("django_pgjobs", "0033_environment"),
        ("django_pgjobs", "0034_parent_names"),
        ("django_pgjobs", "0035_mail_index"),
        ("django_pgjobs", "0036_limit_overrides"),
        ("django_pgjobs", "0037_tenant_keys"),
        ("django_pgjobs", "0038_batch_periods"),
        ("django_pgjobs", "0039_plans"),
        ("django_pgjobs", "0040_plans"),
        ("django_pgjobs", "0041_tickets"),
        ("django_pgjobs", "0042_lines_by_name"),
        ("django_pgjobs", "0043_failure_streaks"),
        ("django_pgjobs", "0044_plans"),
        ("django_pgjobs", "0045_step_marks"),
        ("django_pgjobs", "0046_failed_probes"),
        ("django_pgjobs", "0047_schedule_dates"),
        ("django_pgjobs", "0048_cancelled_batches"),
        ("django_pgjobs", "0049_deleted_runs"),
        ("django_pgjobs", "0050_readable_cancellations"),
        ("django_pgjobs", "0051_plans"),
        ("django_pgjobs", "0052_plans"),
        ("django_pgjobs", "0053_plans"),
        ("django_pgjobs", "0054_defaults"),
    ]

    operations = [RunNamedSQL("squashed/0001_squashed_0054", state_operations=STATE_OPERATIONS)]
