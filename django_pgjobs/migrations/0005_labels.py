"""Rewords labels and help texts. It changes only Django's model state and runs no SQL."""

from __future__ import annotations

from typing import Any

from django.db import migrations
from django.db.migrations.operations.base import Operation
from django.db.migrations.state import ProjectState

VERBOSE_NAMES = {
    "activejob.held_by": "blocked by",
    "activejob.held_cost": "permits needed",
    "activejob.losses": "lost attempts",
    "activejob.priority_worth": "priority step",
    "auditentry.act": "action",
    "auditentry.acted_at": "time",
    "breaker.keyed_by": "parent breaker",
    "breaker.retry_at": "next probe at",
    "bulkact.act": "action",
    "bulkact.asked_at": "requested at",
    "bulkact.asked_by": "requested by",
    "bulkact.ended_at": "finished at",
    "bulkact.rate": "jobs per second",
    "bulkact.stopped": "stop reason",
    "bulkact.trial": "trial size",
    "bulkact.wanted": "filter",
    "cronschedule.catch_up": "missed runs",
    "cronschedule.catch_up_limit": "max missed runs",
    "cronschedule.last_slot_at": "last scheduled time",
    "cronschedule.overlap": "if the previous job is unfinished",
    "cronschedule.queued_slot_at": "queued run",
    "jobworker.heartbeat_at": "last seen",
    "limit.at_a_time": "declared concurrency",
    "limit.at_a_time_override": "concurrency",
    "limit.per_period": "declared jobs per period",
    "limit.per_period_override": "jobs per period",
    "queueconfig.pause_reason": "pause reason",
    "queueconfig.target": "target wait time",
    "quota.max_enqueue_per_minute": "max enqueues per minute",
    "tenantconfig.max_enqueue_per_minute": "max enqueues per minute",
    "tenantconfig.quota_weight": "fair-share weight",
}

HELP_TEXTS = {
    "activejob.claims": "How many times a worker has claimed this job.",
    "activejob.generation": "Increases with each redrive.",
    "activejob.losses": (
        "Processes that died while running this job since its last recorded outcome."
    ),
    "activejob.priority_worth": "The wait time, in milliseconds, that equals one priority level.",
    "activejob.tenant_id": "0 means no tenant.",
    "breaker.retry_at": "If empty, it stays open until closed manually.",
    "completedjob.claims": "How many times a worker has claimed this job.",
    "completedjob.generation": "Increases with each redrive.",
    "completedjob.tenant_id": "0 means no tenant.",
    "cronschedule.catch_up_limit": (
        "How many missed runs to enqueue or list in the job's meta, 1 to 1000."
    ),
    "cronschedule.expires": (
        "Cancel a job that has not started this long after it is due. Empty for never."
    ),
    "cronschedule.jitter": "Delay each job by up to this long. At most one day.",
    "cronschedule.max_attempts": "Defaults to the job's setting.",
    "cronschedule.priority": "Defaults to the job's setting.",
    "cronschedule.queue_name": "Defaults to the job's setting.",
    "queueconfig.priority_aging": (
        "A waiting job gains one priority level each time this period passes. Leave empty for "
        "strict priority order. Applies only to jobs enqueued from now on."
    ),
    "queueconfig.target": (
        "Report a problem when a job is pending for longer. Defaults to 5 minutes."
    ),
    "quota.below_priority": (
        "Reject only jobs with a priority below this. Empty for all priorities."
    ),
    "tenantconfig.max_concurrent_jobs": "Empty for no limit.",
    "tenantconfig.priority_boost": (
        "From -10 to 10. Each step up doubles the share; each step down halves it."
    ),
    "tenantconfig.quota_weight": "Relative share of workers, 1 to 1000.",
}

CHOICES = {
    "cronschedule.catch_up": [
        ("skip", "run only the latest"),
        ("catch_up", "run each one"),
        ("collapse", "run one job for all of them"),
    ],
    "cronschedule.overlap": [
        ("allow", "run anyway"),
        ("skip", "skip the run"),
        ("queue_one", "run once after it finishes"),
    ],
}

MODEL_OPTIONS: dict[str, dict[str, Any]] = {
    "activejob": {
        "permissions": (
            ("cancel_job", "Can cancel jobs"),
            ("redrive_job", "Can redrive dead and cancelled jobs"),
            ("reschedule_job", "Can reschedule jobs and change their priority"),
            ("clone_job", "Can clone jobs"),
            ("purge_job", "Can permanently delete jobs"),
            ("erase_job", "Can erase personal data from jobs"),
            ("view_payload", "Can view payloads and results"),
        )
    },
    "bulkact": {"verbose_name": "bulk action", "verbose_name_plural": "bulk actions"},
    "cronschedule": {
        "permissions": (
            ("pause_schedule", "Can pause and resume schedules"),
            ("run_schedule", "Can run schedules manually"),
        )
    },
    "databasestate": {"verbose_name": "database health", "verbose_name_plural": "database health"},
    "jobattempt": {"permissions": (("mute_error", "Can mute error groups"),)},
    "jobworker": {
        "permissions": (
            ("manage_worker", "Can drain workers and requeue jobs of unresponsive workers"),
        )
    },
}


class Relabel(Operation):
    """Applies the tables above. ``AlterField`` would have to repeat each field in full."""

    def state_forwards(self, app_label: str, state: ProjectState) -> None:
        tables: dict[str, dict[str, Any]] = {
            "verbose_name": VERBOSE_NAMES,
            "help_text": HELP_TEXTS,
            "choices": CHOICES,
        }
        for option, table in tables.items():
            for path, value in table.items():
                model, name = path.split(".")
                # A copy, because earlier states share the field.
                field = state.models[app_label, model].fields[name]
                _, _, args, kwargs = field.deconstruct()
                changed = type(field)(*args, **kwargs | {option: value})
                state.alter_field(app_label, model, name, changed, preserve_default=True)
        for model, options in MODEL_OPTIONS.items():
            state.alter_model_options(app_label, model, options)

    def describe(self) -> str:
        return "Reword labels and help texts"


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0004_gates")]

    operations = [migrations.SeparateDatabaseAndState(state_operations=[Relabel()])]
