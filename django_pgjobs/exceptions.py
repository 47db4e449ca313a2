"""The exception hierarchy of django-pgjobs.

::

    PgJobsError                        do not raise directly
    ├── DeclarationError               while jobs.py files are imported
    │   ├── DuplicateJobName
    │   ├── InvalidHandler
    │   └── InvalidSchedule
    ├── EnqueueError                   in the producer; nothing was written
    │   ├── UnknownJob
    │   ├── InvalidOption
    │   ├── InvalidPayload
    │   ├── JobAlreadyStarted
    │   ├── PayloadNotStored
    │   ├── PayloadTooLarge
    │   └── TooManyJobs
    ├── AttemptError                   inside a worker
    │   ├── DependencyNotMet
    │   ├── EncryptionKeyMissing
    │   ├── JobInterrupted
    │   ├── LeaseLost
    │   ├── MigrationPending
    │   ├── NewerPayload
    │   ├── ProcessDied
    │   ├── PoisonPill
    │   ├── StepError
    │   │   └── StepOrderError
    │   ├── StorageUnavailable
    │   ├── TooManyReruns
    │   ├── UndecodablePayload
    │   └── JobTimeout
    ├── EventRefused                   by an outbox target
    ├── TenantKeyUnknown               when code reads the tenant of a job
    ├── ResultNotStored                when code reads the result of a job
    ├── ShardUnavailable               by operations on several databases
    └── OperationError                 by operations such as cancel and redrive
        ├── JobNotFound                also when code looks up a job by id
        ├── PermissionRequired
        └── ScheduleNotFound

Invalid settings raise Django's ``ImproperlyConfigured``.
"""

from __future__ import annotations

import copyreg
from datetime import timedelta
from typing import Any

from django.core.exceptions import PermissionDenied

from .parsing.errors import shorten


class PgJobsError(Exception):
    """Base class of all django-pgjobs errors. Do not raise it directly."""

    def __init__(self, *args: object) -> None:
        super().__init__(*(shorten(arg) if isinstance(arg, str) else arg for arg in args))

    def __reduce__(self) -> tuple[Any, ...]:
        # The default would call __init__ again without the keyword arguments.
        return copyreg.__newobj__, (type(self), *self.args), vars(self)  # type: ignore[attr-defined]


class DeclarationError(PgJobsError):
    """A job declaration is invalid. Raised while ``jobs.py`` modules are imported."""


class DuplicateJobName(DeclarationError):
    """Two functions were declared with the same job name."""


class InvalidHandler(DeclarationError):
    """The function cannot be used as a handler, or a ``@job`` option is invalid."""


class InvalidSchedule(DeclarationError):
    """A schedule is invalid: its expression, its time zone, an option or its arguments."""


class EnqueueError(PgJobsError):
    """The job was not enqueued. Nothing was written; the caller's transaction is still usable."""


class UnknownJob(EnqueueError):
    """No job with this name is registered in this process."""


class InvalidOption(EnqueueError):
    """A ``using()`` option is unknown or has an invalid value."""


class JobAlreadyStarted(EnqueueError):
    """The job to replace has already started, and ``if_started="raise"`` was passed.

    Attributes:
        job_id: the id of the job that has started.
    """

    def __init__(self, message: str, *, job_id: int) -> None:
        super().__init__(message)
        self.job_id = job_id


class InvalidPayload(EnqueueError):
    """The arguments do not match the handler, or cannot be stored exactly.

    Attributes:
        argument: the path of the invalid value, such as ``order["lines"][3]``, or None.
    """

    def __init__(self, message: str, *, argument: str | None = None) -> None:
        super().__init__(message)
        self.argument = argument


class PayloadTooLarge(InvalidPayload):
    """The encoded arguments exceed the size limit.

    Attributes:
        size: the encoded size, in bytes.
        limit: the maximum size, in bytes.
    """

    def __init__(self, message: str, *, size: int, limit: int) -> None:
        super().__init__(message)
        self.size = size
        self.limit = limit


class PayloadNotStored(EnqueueError):
    """A large argument could not be written to ``PGJOBS["PAYLOAD_STORAGE"]``."""


class TooManyJobs(EnqueueError):
    """The enqueue would exceed a quota of the job's tenant or queue.

    Attributes:
        retry_after: how long to wait before trying again. None if this many jobs can never fit.
    """

    def __init__(self, message: str, *, retry_after: timedelta | None) -> None:
        super().__init__(message)
        self.retry_after = retry_after


class AttemptError(PgJobsError):
    """An attempt failed for a reason outside its handler."""


class DependencyNotMet(AttemptError):
    """The job did not run because its dependencies did not finish with the required status.

    Never raised: it is recorded as the error of the cancelled job.
    """


class EncryptionKeyMissing(AttemptError):
    """An argument is encrypted with a key that this process does not have.

    The job is requeued for a worker that has the key, without counting the attempt.
    """


class JobInterrupted(AttemptError):
    """A job with ``max_attempts=1`` was interrupted, for example by a worker shutdown."""


class LeaseLost(AttemptError):
    """This attempt lost its lease, so its outcome was rejected.

    Attributes:
        job_id: the id of the job.
        fence_token: the fencing token that is no longer valid.
    """

    def __init__(self, message: str, *, job_id: int, fence_token: int) -> None:
        super().__init__(message)
        self.job_id = job_id
        self.fence_token = fence_token


class MigrationPending(AttemptError):
    """A handler's query needed a missing table or column while a migration was unapplied.

    Never raised: it is recorded as the error of the attempt, which is not counted.
    """


class NewerPayload(AttemptError):
    """The job's payload version is newer than the code in this process.

    The job is requeued for a worker with newer code, without counting the attempt.
    """


class ProcessDied(AttemptError):
    """The child process died while running the attempt.

    Never raised: it is recorded as the error of the attempt.

    Attributes:
        exit_code: the exit code, or the negated number of the signal that killed the process.
    """

    def __init__(self, message: str, *, exit_code: int) -> None:
        super().__init__(message)
        self.exit_code = exit_code


class PoisonPill(AttemptError):
    """Three processes died while running this job, which ran alone in the last one.

    Never raised: it is recorded as the error of the job.
    """


class StepError(AttemptError):
    """A handler used steps in a way that cannot work. The job is not retried."""


class StepOrderError(StepError):
    """A replay came to a new step before a stored one. The job is retried, without hooks."""


class StorageUnavailable(AttemptError):
    """The payload storage failed. The job is requeued without counting the attempt."""


class TooManyReruns(AttemptError):
    """The job has enqueued itself too often in a row, as through ``save()``, and didn't start."""


class UndecodablePayload(AttemptError):
    """The stored payload cannot be decoded into arguments."""


class JobTimeout(AttemptError):
    """The attempt ran longer than the job's ``timeout``. Raised inside the handler."""

    def __init__(self, message: str = "The attempt ran longer than its timeout.") -> None:
        super().__init__(message)


class EventRefused(PgJobsError):
    """An outbox target rejected an event. It is retried, as after any other error."""

    #: False if the fault is in this event or its address, so that no circuit breaker counts it.
    is_outage = True


class ResultNotStored(PgJobsError):
    """A job's result could not be stored or rebuilt, or an awaited job has none."""

    #: The stored data, if it no longer fits the job's return annotation.
    data: Any = None


class TenantKeyUnknown(PgJobsError):
    """A job's tenant id may be a hash, and the UUID or string that it stands for is not known."""


class ShardUnavailable(PgJobsError):
    """Some shards are unreachable. Changes already made on the others are not rolled back.

    Attributes:
        errors: the error of each unreachable shard, by alias.
        answers: the results of the other shards, by alias, if the operation ran on all of them.
    """

    def __init__(
        self, errors: dict[str, Exception], answers: dict[str, Any] | None = None
    ) -> None:
        super().__init__(errors, answers)
        self.errors = errors
        self.answers = answers or {}

    def __str__(self) -> str:
        sentences = [
            f"Shard {alias!r} is unreachable: " + str(error).partition("\n")[0] + "."
            for alias, error in self.errors.items()
        ]
        if self.answers:
            sentences.append(f"The operation succeeded on {', '.join(self.answers)}.")
        return " ".join([*sentences, "Try again when all shards are available."])


class OperationError(PgJobsError):
    """An operation was rejected and changed nothing, or a cancellation left out locked jobs."""


class JobNotFound(OperationError):
    """No job has this id. It may be uncommitted, deleted, or may never have existed.

    Attributes:
        job_id: the requested id, or 0 if it was not a valid id.
    """

    def __init__(self, message: str = "", *, job_id: int = 0) -> None:
        super().__init__(message)
        self.job_id = job_id


class PermissionRequired(OperationError, PermissionDenied):
    """The user lacks the permission that the action requires. In a view, it causes a 403.

    Attributes:
        permission: the missing permission, such as ``django_pgjobs.cancel_job``.
    """

    def __init__(self, message: str, *, permission: str) -> None:
        super().__init__(message)
        self.permission = permission


class ScheduleNotFound(OperationError):
    """The schedule does not exist."""
