"""Exceptions of django-pgjobs.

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
    │   ├── NewerPayload
    │   ├── ProcessDied
    │   ├── PoisonPill
    │   ├── StorageUnavailable
    │   ├── UndecodablePayload
    │   └── JobTimeout
    ├── EventRefused                   by the target of an event
    ├── ShardUnavailable               to whoever asks several databases
    └── OperationError                 to an administrator
        ├── JobNotFound                also when code asks for a job by its id
        ├── PermissionRequired
        └── ScheduleNotFound

Mistakes in settings are Django's ``ImproperlyConfigured``.
"""

from __future__ import annotations

import copyreg
from datetime import timedelta
from typing import Any


class PgJobsError(Exception):
    """Base of every error of django-pgjobs. Do not raise directly."""

    def __reduce__(self) -> tuple[Any, ...]:
        # Exception's own would call the class again, without its keyword arguments.
        return copyreg.__newobj__, (type(self), *self.args), vars(self)  # type: ignore[attr-defined]


class DeclarationError(PgJobsError):
    """The declaration of a job is invalid. Raised while ``jobs.py`` files are imported."""


class DuplicateJobName(DeclarationError):
    """Two functions were declared under one job name."""


class InvalidHandler(DeclarationError):
    """A function cannot be a handler, or an option of ``@job`` is invalid."""


class InvalidSchedule(DeclarationError):
    """A schedule is invalid: its expression, its time zone, an option or its arguments."""


class EnqueueError(PgJobsError):
    """A job was not enqueued. Nothing was written; the caller's transaction is usable."""


class UnknownJob(EnqueueError):
    """No job of that name is registered in this process."""


class InvalidOption(EnqueueError):
    """An option of ``using`` does not exist or its value is invalid."""


class JobAlreadyStarted(EnqueueError):
    """The job to be replaced has started, and ``if_started="raise"`` was given.

    Attributes:
        job_id: of the job that has started.
    """

    def __init__(self, message: str, *, job_id: int) -> None:
        super().__init__(message)
        self.job_id = job_id


class InvalidPayload(EnqueueError):
    """The arguments do not fit the handler, or cannot be stored exactly.

    Attributes:
        argument: path of the offending value, such as ``order["lines"][3]``, or None.
    """

    def __init__(self, message: str, *, argument: str | None = None) -> None:
        super().__init__(message)
        self.argument = argument


class PayloadTooLarge(InvalidPayload):
    """The encoded arguments exceed the limit.

    Attributes:
        size: bytes of the encoded arguments.
        limit: bytes allowed.
    """

    def __init__(self, message: str, *, size: int, limit: int) -> None:
        super().__init__(message)
        self.size = size
        self.limit = limit


class PayloadNotStored(EnqueueError):
    """A large argument could not be written to ``PGJOBS["PAYLOAD_STORAGE"]``."""


class TooManyJobs(EnqueueError):
    """A quota of the job's tenant or queue is used up.

    Attributes:
        retry_after: when there may be room; None if so many jobs at once are always refused.
    """

    def __init__(self, message: str, *, retry_after: timedelta | None) -> None:
        super().__init__(message)
        self.retry_after = retry_after


class AttemptError(PgJobsError):
    """An attempt failed for a reason outside of its handler."""


class DependencyNotMet(AttemptError):
    """A job was not run: those that it waited for have not ended as it wanted.

    Never raised: recorded as the error of the cancelled job.
    """


class EncryptionKeyMissing(AttemptError):
    """An argument is encrypted with a key that this process does not have.

    The job is released for a worker that has it, and no attempt is spent.
    """


class JobInterrupted(AttemptError):
    """A job with ``max_attempts=1`` was stopped in the middle, as by a shutdown of its worker."""


class LeaseLost(AttemptError):
    """The lease of this attempt was lost: its outcome was refused.

    Attributes:
        job_id: the job.
        fence_token: the token that is no longer valid.
    """

    def __init__(self, message: str, *, job_id: int, fence_token: int) -> None:
        super().__init__(message)
        self.job_id = job_id
        self.fence_token = fence_token


class NewerPayload(AttemptError):
    """The arguments have a version that this process's code does not know yet.

    The job is released for newer code, and no attempt is spent.
    """


class ProcessDied(AttemptError):
    """The child process that ran the attempt died in the middle of it.

    Never raised: recorded as the error of the attempt.

    Attributes:
        exit_code: of the process; of a signal, its number below zero.
    """

    def __init__(self, message: str, *, exit_code: int) -> None:
        super().__init__(message)
        self.exit_code = exit_code


class PoisonPill(AttemptError):
    """The job was in flight in three lost processes, the last time alone. Recorded, not raised."""


class StorageUnavailable(AttemptError):
    """The storage of large arguments has failed. The job is released, and no attempt is spent."""


class UndecodablePayload(AttemptError):
    """The stored payload cannot be turned back into arguments."""


class JobTimeout(AttemptError):
    """The attempt ran longer than the job's ``timeout``. Raised inside the handler."""

    def __init__(self, message: str = "The attempt ran longer than its timeout.") -> None:
        super().__init__(message)


class EventRefused(PgJobsError):
    """The target of an event has not taken it. It is sent again, as after any other error."""


class ShardUnavailable(PgJobsError):
    """Some of several databases do not answer. What was done on the others stays done.

    Attributes:
        errors: of those that do not, by alias.
        answers: of the others, by alias, where each was asked.
    """

    def __init__(
        self, errors: dict[str, Exception], answers: dict[str, Any] | None = None
    ) -> None:
        super().__init__(errors, answers)
        self.errors = errors
        self.answers = answers or {}

    def __str__(self) -> str:
        sentences = [
            f"The shard {alias!r} does not answer: " + str(error).partition("\n")[0] + "."
            for alias, error in self.errors.items()
        ]
        done = [f"It was done on {', '.join(self.answers)}."] if self.answers else []
        return " ".join([*sentences, *done, "Try again when all are back."])


class OperationError(PgJobsError):
    """An administrator's action was refused. Nothing was changed."""


class JobNotFound(OperationError):
    """There is no job of that id: not yet, not any more, or it never was.

    Attributes:
        job_id: the id; 0 if there is no valid one.
    """

    def __init__(self, message: str = "", *, job_id: int = 0) -> None:
        super().__init__(message)
        self.job_id = job_id


class PermissionRequired(OperationError):
    """The user lacks the permission of the action.

    Attributes:
        permission: the missing permission, such as ``django_pgjobs.cancel_job``.
    """

    def __init__(self, message: str, *, permission: str) -> None:
        super().__init__(message)
        self.permission = permission


class ScheduleNotFound(OperationError):
    """There is no such schedule."""
