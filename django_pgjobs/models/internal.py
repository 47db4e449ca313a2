"""Models of the tables that only our SQL statements use. They are not public API.

They exist because ``dumpdata``, ``loaddata`` and ``flush`` skip a table without a model. The
files in ``schema/tables/`` explain each table and its columns.
"""

from __future__ import annotations

from django.db import models

from ..fields import JobStatusField, TextListField, VerbatimField, tenant_id_field
from .manager import JobDatabaseManager


class InternalModel(models.Model):
    """A table without admin pages and without permissions."""

    objects = JobDatabaseManager()

    class Meta:
        abstract = True
        default_permissions = ()

    def __str__(self) -> str:
        return f"{self._meta.db_table} {self.pk}"


# An old epoch whose backlog was too long to move to a newer one.
class KeptEpoch(InternalModel):
    epoch = models.BigIntegerField(primary_key=True)

    class Meta(InternalModel.Meta):
        db_table = "kept_epochs"


# Where claims start to scan in such an epoch, for one queue and tenant.
class ClaimFloor(InternalModel):
    pk = models.CompositePrimaryKey("generation", "epoch", "queue_name", "tenant_id")
    generation = models.BigIntegerField()
    epoch = models.BigIntegerField()
    queue_name = models.TextField()
    tenant_id = tenant_id_field()
    claim_order = models.BigIntegerField()
    job_id = models.BigIntegerField()

    class Meta(InternalModel.Meta):
        db_table = "claim_floors"


class MutedError(InternalModel):
    fingerprint = models.TextField(primary_key=True)
    muted_at = models.DateTimeField()
    muted_by = models.TextField()
    release = models.TextField()
    jobs = models.IntegerField()

    class Meta(InternalModel.Meta):
        db_table = "muted_errors"


# A tenant that is moving to another shard, with the cap that it had before.
class TenantHold(InternalModel):
    tenant_id = tenant_id_field(primary_key=True)
    held_at = models.DateTimeField()
    had_config = models.BooleanField()
    max_concurrent_jobs = models.IntegerField(null=True)

    class Meta(InternalModel.Meta):
        db_table = "tenant_holds"


# The enqueues of the last minute that count toward a quota, per second and server process.
class EnqueueCount(InternalModel):
    pk = models.CompositePrimaryKey("quota_id", "counted_at", "backend")
    quota_id = models.BigIntegerField()
    counted_at = models.DateTimeField()
    backend = models.IntegerField()
    jobs = models.BigIntegerField()

    class Meta(InternalModel.Meta):
        db_table = "enqueue_counts"


# One scheduled time of a schedule, and the job that it enqueued, if any.
class CronRun(InternalModel):
    pk = models.CompositePrimaryKey("schedule_id", "slot_at")
    schedule_id = models.BigIntegerField()
    slot_at = models.DateTimeField()
    recorded_at = models.DateTimeField()
    job_id = models.BigIntegerField(null=True)
    kind = models.TextField()
    status = JobStatusField(null=True)
    took = models.DurationField(null=True)

    class Meta(InternalModel.Meta):
        db_table = "cron_runs"


# The run time of a successful job that a shorter retention has deleted early.
class RunTime(InternalModel):
    pk = models.CompositePrimaryKey("job_name", "job_id")
    job_name = models.TextField()
    job_id = models.BigIntegerField()
    started_at = models.DateTimeField(null=True)
    locked_at = models.DateTimeField(null=True)
    completed_at = models.DateTimeField()

    class Meta(InternalModel.Meta):
        db_table = "pgjobs_run_times"


# A fallback or a successfully redriven job that a shorter retention has deleted early.
class Recovery(InternalModel):
    pk = models.CompositePrimaryKey("failed_id", "job_id")
    failed_id = models.BigIntegerField()
    job_id = models.BigIntegerField()
    completed_at = models.DateTimeField()

    class Meta(InternalModel.Meta):
        db_table = "pgjobs_recoveries"


# Recent outcomes of the jobs with a circuit breaker or a retry budget.
class OutcomeCount(InternalModel):
    pk = models.CompositePrimaryKey("subject", "counted_at", "worker_id")
    subject = models.TextField()
    counted_at = models.DateTimeField()
    worker_id = models.TextField()
    successes = models.IntegerField()
    failures = models.IntegerField()

    class Meta(InternalModel.Meta):
        db_table = "outcome_counts"


# A queue's activity in one minute of the last day.
class QueueMinute(InternalModel):
    pk = models.CompositePrimaryKey("minute", "queue_name")
    minute = models.DateTimeField()
    queue_name = models.TextField()
    completed = models.IntegerField()
    failed = models.IntegerField()
    dead = models.IntegerField()
    started = models.IntegerField()
    pending = models.IntegerField(null=True)

    class Meta(InternalModel.Meta):
        db_table = "queue_minutes"


# The running totals behind the Prometheus metrics.
class JobStatistic(InternalModel):
    id = models.BigAutoField(primary_key=True)
    kind = models.TextField()
    queue_name = models.TextField()
    job_name = models.TextField()
    bound = models.FloatField()
    count = models.BigIntegerField()
    microseconds = models.BigIntegerField()

    class Meta(InternalModel.Meta):
        db_table = "job_statistics"


# The concurrency permits that a running attempt has taken from a limit.
class JobSeat(InternalModel):
    pk = models.CompositePrimaryKey("gate", "fence_token")
    gate = models.TextField(db_collation="C")
    fence_token = models.BigIntegerField()
    job_id = models.BigIntegerField()
    cost = models.IntegerField()

    class Meta(InternalModel.Meta):
        db_table = "job_seats"


# An operator's override of a limit for one tenant or key.
class LimitOverride(InternalModel):
    gate = models.TextField(primary_key=True)
    concurrency = models.IntegerField(null=True)
    per_period = models.IntegerField(null=True)

    class Meta(InternalModel.Meta):
        db_table = "pgjobs_limit_overrides"


# The starts that count toward a rate limit, or a handler's report that the limit is exhausted.
class LimitUse(InternalModel):
    pk = models.CompositePrimaryKey("gate", "used_at", "total")
    gate = models.TextField(db_collation="C")
    used_at = models.DateTimeField()
    total = models.BigIntegerField()
    cost = models.BigIntegerField()
    expires_at = models.DateTimeField()
    last_tenant = models.BigIntegerField(null=True)

    class Meta(InternalModel.Meta):
        db_table = "limit_uses"


# A job's position in its group, or the record that it shares a unique key.
class JobPlace(InternalModel):
    pk = models.CompositePrimaryKey("gate", "place")
    gate = models.TextField(db_collation="C")
    place = models.BigIntegerField()
    job_id = models.BigIntegerField()

    class Meta(InternalModel.Meta):
        db_table = "job_places"


class JobDependency(InternalModel):
    pk = models.CompositePrimaryKey("job_id", "parent_id")
    job_id = models.BigIntegerField()
    parent_id = models.BigIntegerField()
    is_batch = models.BooleanField()
    wants = models.TextField()
    status = JobStatusField(null=True)
    fingerprint = models.TextField(null=True)
    result = models.JSONField(null=True)
    parent_name = models.TextField(null=True)

    class Meta(InternalModel.Meta):
        db_table = "job_dependencies"


# A gate that may have opened, so that maintenance checks its blocked jobs.
class GateChange(InternalModel):
    # The table has no primary key, because writers must not wait for each other. A dump and
    # reload keeps one row per gate, which is enough.
    gate = models.TextField(primary_key=True, db_collation="C")

    class Meta(InternalModel.Meta):
        db_table = "pgjobs_gate_changes"


# The outcome of a batch's member that has left the history.
class BatchOutcome(InternalModel):
    pk = models.CompositePrimaryKey("batch_id", "job_id")
    batch_id = models.BigIntegerField()
    job_id = models.BigIntegerField()
    status = JobStatusField()
    fingerprint = models.TextField(null=True)
    job_name = models.TextField()
    result = models.JSONField(null=True)
    completed_at = models.DateTimeField(null=True)

    class Meta(InternalModel.Meta):
        db_table = "pgjobs_batch_outcomes"


class Ticket(InternalModel):
    pk = models.CompositePrimaryKey("job_id", "gate")
    job_id = models.BigIntegerField()
    gate = models.TextField(db_collation="C")
    cost = models.IntegerField()
    has_turn = models.BooleanField()
    expires_at = models.DateTimeField()

    class Meta(InternalModel.Meta):
        db_table = "pgjobs_tickets"


# The permits that are reserved for a job with several limits, after it was refused again.
class Reservation(InternalModel):
    job_id = models.BigIntegerField(primary_key=True)
    waits_for = models.TextField()
    since = models.DateTimeField()
    is_starving = models.BooleanField()
    costs = models.JSONField(null=True)
    expires_at = models.DateTimeField(null=True)

    class Meta(InternalModel.Meta):
        db_table = "pgjobs_reservations"


class JobKey(InternalModel):
    pk = models.CompositePrimaryKey("tenant_id", "job_name", "idempotency_key")
    tenant_id = tenant_id_field()
    job_name = models.TextField()
    idempotency_key = models.TextField()
    job_id = models.BigIntegerField()
    taken_at = models.DateTimeField()
    expires_at = models.DateTimeField()

    class Meta(InternalModel.Meta):
        db_table = "job_keys"


# A range of the ids in a history partition, which tells a lookup by id where to search.
class IdRange(InternalModel):
    pk = models.CompositePrimaryKey("part", "starts_at")
    part = models.IntegerField()
    starts_at = models.DateTimeField()
    ends_at = models.DateTimeField()
    measured_at = models.DateTimeField()
    first_id = models.BigIntegerField(null=True)
    last_id = models.BigIntegerField(null=True)

    class Meta(InternalModel.Meta):
        db_table = "pgjobs_id_ranges"


# The options that the code declares for a job name, for enqueueing without that code.
class JobDeclaration(InternalModel):
    job_name = models.TextField(primary_key=True)
    queue_name = models.TextField(null=True)
    priority = models.SmallIntegerField(null=True)
    max_attempts = models.IntegerField(null=True)
    payload_version = models.SmallIntegerField(null=True)
    unique_for = models.DurationField(null=True)
    unique_by = TextListField(null=True)
    group_by = TextListField(null=True)
    key_defaults = models.JSONField()
    tenant_by = models.TextField(null=True)

    class Meta(InternalModel.Meta):
        db_table = "pgjobs_declarations"


# An ``on_failure`` hook: the job that runs when one with this name has failed permanently.
class JobHook(InternalModel):
    job_name = models.TextField(primary_key=True)
    hook_name = models.TextField()
    arguments = TextListField(null=True)
    queue_name = models.TextField()
    priority = models.SmallIntegerField()
    max_attempts = models.IntegerField()
    version = models.SmallIntegerField()

    class Meta(InternalModel.Meta):
        db_table = "job_hooks"


class AlertState(InternalModel):
    id = models.SmallIntegerField(primary_key=True)
    watcher_id = models.TextField()
    expires_at = models.DateTimeField()
    state = models.JSONField()

    class Meta(InternalModel.Meta):
        db_table = "pgjobs_alerts"


# The environment that the jobs belong to, such as production.
class EnvironmentMark(InternalModel):
    id = models.SmallIntegerField(primary_key=True)
    name = models.TextField()

    class Meta(InternalModel.Meta):
        db_table = "pgjobs_environment"


# The database that the jobs run in. In a copy, the row still describes the original.
class Origin(InternalModel):
    id = models.SmallIntegerField(primary_key=True)
    cluster_id = models.TextField()
    database_name = models.TextField()
    storage_id = models.TextField()
    clients = models.JSONField(null=True)

    class Meta(InternalModel.Meta):
        db_table = "pgjobs_origin"


class MaintenanceLeader(InternalModel):
    name = models.TextField(primary_key=True)
    leader_id = models.TextField()
    expires_at = models.DateTimeField()

    class Meta(InternalModel.Meta):
        db_table = "maintenance_leader"


class MaintenanceState(InternalModel):
    id = models.SmallIntegerField(primary_key=True)
    stand_in_since = models.DateTimeField(null=True)
    stand_in_seen_at = models.DateTimeField(null=True)
    files_swept_at = models.DateTimeField(null=True)

    class Meta(InternalModel.Meta):
        db_table = "pgjobs_maintenance"


class FormPost(InternalModel):
    digest = models.TextField(primary_key=True)
    posted_at = models.DateTimeField()
    result = models.BinaryField(null=True)
    redirect_path = models.TextField(null=True)

    class Meta(InternalModel.Meta):
        db_table = "pgjobs_form_posts"


class OutputPiece(InternalModel):
    pk = models.CompositePrimaryKey("job_id", "claim", "number")
    job_id = models.BigIntegerField()
    tenant_id = tenant_id_field()
    claim = models.IntegerField()
    number = models.IntegerField()
    step = models.IntegerField()
    in_step = models.BooleanField()
    is_closed = models.BooleanField()
    is_cut = models.BooleanField()
    text = VerbatimField()
    plain_length = models.IntegerField(null=True)
    is_discard = models.BooleanField(null=True)

    class Meta(InternalModel.Meta):
        db_table = "pgjobs_output"
