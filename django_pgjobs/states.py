"""The job state machine: statuses, legal transitions, and the outcomes of attempts."""

from __future__ import annotations

from enum import StrEnum

from django.db import models

from .utils.translation import gettext_lazy as _


class JobStatus(models.TextChoices):
    """The status of a job. The values match the PostgreSQL enum ``job_status``."""

    #: Waiting for its scheduled time.
    SCHEDULED = "scheduled", _("scheduled")
    #: The last attempt failed, and the job is waiting to be retried.
    FAILED = "failed", _("retrying")
    #: Snoozed or requeued without counting the attempt, and waiting to run again.
    RETRYABLE = "retryable", _("snoozed")
    #: Waiting for a limit, its group, other jobs or a breaker. ``held_by`` says which.
    BLOCKED = "blocked", _("blocked")
    #: Ready to be claimed.
    PENDING = "pending", _("pending")
    #: Owned by a worker under a lease.
    RUNNING = "running", _("running")
    #: Final: succeeded.
    COMPLETED = "completed", _("completed")
    #: Final: failed permanently. It runs again only after a redrive (a manual retry).
    DEAD = "dead", _("dead")
    #: Final: cancelled on request, or expired.
    CANCELLED = "cancelled", _("cancelled")


class Outcome(models.TextChoices):
    """The result of an attempt. All except COMPLETED are recorded in ``job_attempts``."""

    COMPLETED = "completed", _("completed")
    FAILED = "failed", _("failed")
    TIMEOUT = "timeout", _("timed out")
    LOST = "lost", _("lost")
    SNOOZED = "snoozed", _("snoozed")
    RELEASED = "released", _("released")
    CANCELLED = "cancelled", _("cancelled")


class EndReason(StrEnum):
    """Why a job is dead, cancelled or superseded: the values of ``CompletedJob.end_reason``."""

    #: Its last attempt failed, timed out or was lost.
    OUT_OF_ATTEMPTS = "out_of_attempts"
    #: Its error is not retried.
    PERMANENT_ERROR = "permanent_error"
    #: Its error is in a Celery task's ``throws``.
    EXPECTED_ERROR = "expected_error"
    #: It may run only once, and was cut short by a shutdown, an outage or a crash.
    INTERRUPTED = "interrupted"
    #: It kept crashing its process.
    POISON_PILL = "poison_pill"
    #: An operator, other code or its own handler cancelled it.
    CANCELLED = "cancelled"
    #: It was cancelled along with the workflow in ``cause_id``.
    WORKFLOW_CANCELLED = "workflow_cancelled"
    #: An erasure cancelled it.
    ERASED = "erased"
    #: It didn't start in time. ``cause_gate`` is the gate that blocked it, if any.
    EXPIRED = "expired"
    #: The newer job in ``cause_id`` took over its key.
    SUPERSEDED = "superseded"
    #: The job or batch in ``cause_id`` had to succeed first, and didn't.
    PARENT_FAILED = "parent_failed"
    #: It is a fallback and nothing failed, or it follows the unneeded job in ``cause_id``. Or it
    #: is a successor, and the job in ``cause_id`` has done its work.
    UNNEEDED = "unneeded"


#: The outcomes that count as a failed attempt.
FAILURES = frozenset({Outcome.FAILED, Outcome.TIMEOUT, Outcome.LOST})

#: Waiting until ``scheduled_at``; the stager makes these pending.
WAITING = frozenset({JobStatus.SCHEDULED, JobStatus.FAILED, JobStatus.RETRYABLE})

#: Statuses stored in ``jobs_completed``. All others are stored in ``jobs_active``.
FINAL = frozenset({JobStatus.COMPLETED, JobStatus.DEAD, JobStatus.CANCELLED})
_UNSUCCESSFUL = FINAL - {JobStatus.COMPLETED}

#: How many shutdowns may kill a job that makes no progress before its attempts count. The job may
#: be causing them: a failed liveness probe or a memory watchdog sends the same signal as a deploy.
FREE_SHUTDOWNS = 10

#: Starts the fingerprints of attempts whose worker was killed during a graceful shutdown.
KILLED_WHILE_STOPPING = "00d7c1a95e3b62f4"

#: The fingerprint of a job that was cancelled because it had expired.
EXPIRED_FINGERPRINT = "expired"

#: The fingerprint of a dead job that is no incident: its error is in a Celery task's ``throws``.
EXPECTED_FINGERPRINT = "expected"

#: How the error message of a superseded job starts.
SUPERSEDED_BY = "Superseded by "

#: The name of the hook that tells Celery of a task's end.
SETTLE = "django_pgjobs.celery.settle"

#: The hook's queue, which every worker serves.
SETTLE_QUEUE = "pgjobs.celery"

#: The jobs that deliver outbox events.
EVENT_JOBS = ("django_pgjobs.outbox.send", "django_pgjobs.outbox.asend")
#: Keys in those jobs' ``context.meta``, which the SQL fragments ``max_age`` and
#: ``is_customers_fault`` also read.
MAX_AGE = "pgjobs_max_age"
FOR_CUSTOMER = "pgjobs_for_customer"

#: A job that was in flight in this many lost processes is suspected of killing them.
SUSPECT_AFTER = 2

#: The legal transitions. A new job starts as SCHEDULED, BLOCKED or PENDING. A redrive brings back
#: a DEAD or CANCELLED job, and blocks the dependents that its failure had unblocked.
TRANSITIONS: dict[JobStatus, frozenset[JobStatus]] = {
    **dict.fromkeys(WAITING, _UNSUCCESSFUL | {JobStatus.PENDING, JobStatus.BLOCKED}),
    JobStatus.BLOCKED: WAITING | _UNSUCCESSFUL | {JobStatus.PENDING},
    JobStatus.PENDING: WAITING | _UNSUCCESSFUL | {JobStatus.RUNNING, JobStatus.BLOCKED},
    JobStatus.RUNNING: frozenset(JobStatus) - {JobStatus.SCHEDULED, JobStatus.RUNNING},
    JobStatus.COMPLETED: frozenset(),
    JobStatus.DEAD: frozenset({JobStatus.PENDING, JobStatus.BLOCKED}),
    JobStatus.CANCELLED: frozenset({JobStatus.SCHEDULED, JobStatus.PENDING, JobStatus.BLOCKED}),
}
