"""Compatibility layer: ``delay()`` and ``apply_async()`` of Celery, on a job."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import datetime, timedelta
from typing import Any, Final, ParamSpec, TypeVar

from django.utils import timezone

from ..exceptions import InvalidHandler, InvalidOption
from ..producer.enqueued import EnqueuedJob
from ..producer.jobs import Job

P = ParamSpec("P")
R = TypeVar("R")

_LEAVE_OUT: Final = "Leave it out: there is no broker, and the job is written with your data."

#: Remedies for options of Celery that have another form here.
_INSTEAD: Final = {
    "chord": "Use enqueue_batch([…], on_success=…).",
    "compression": _LEAVE_OUT,
    "connection": _LEAVE_OUT,
    "exchange": "Name the queue.",
    "group_id": "Use enqueue_batch([…]).",
    "headers": "Use using(meta=…).enqueue(…).",
    "ignore_result": "Leave it out: a job has a result if its handler returns one.",
    "link": "Enqueue the other job with using(after=…).",
    "link_error": "Enqueue the other job with using(after_failed=…).",
    "max_retries": "Declare it: @job(max_attempts=…).",
    "producer": _LEAVE_OUT,
    "retry": _LEAVE_OUT,
    "retry_policy": _LEAVE_OUT,
    "routing_key": "Name the queue.",
    "serializer": "Leave it out: arguments are kept as JSON.",
    "soft_time_limit": "Declare it: @job(timeout=…).",
    "task_id": "Use using(idempotency_key=…).enqueue(…).",
    "time_limit": "Declare it: @job(timeout=…).",
}
_KNOWN: Final = "countdown, eta, expires, queue, priority"


class CeleryJob(Job[P, R]):
    """A job that callers of a Celery task can enqueue without a change. Made by ``with_delay``."""

    def delay(self, /, *args: P.args, **kwargs: P.kwargs) -> EnqueuedJob:
        """Enqueue the job, in the transaction that is open: as ``enqueue``.

        Raises:
            InvalidPayload: as for ``enqueue``.
        """
        return self.apply_async(args, kwargs)

    def apply_async(
        self,
        args: Iterable[Any] | None = None,
        kwargs: Mapping[str, Any] | None = None,
        *,
        countdown: float | None = None,
        eta: datetime | None = None,
        expires: float | timedelta | datetime | None = None,
        queue: str | None = None,
        priority: int | None = None,
        **others: Any,
    ) -> EnqueuedJob:
        """Enqueue the job with options of Celery, in the transaction that is open.

        Args:
            args: of the handler, by position.
            kwargs: of the handler, by name.
            countdown: seconds until its earliest start.
            eta: earliest start.
            expires: latest start, or the seconds from now until then.
            queue: another queue.
            priority: higher is claimed earlier, as with RabbitMQ.
            **others: none: an error says what to do instead.

        Raises:
            InvalidOption: an option does not exist here, or its value makes no sense.
            InvalidPayload: as for ``enqueue``.
        """
        for option in others:
            instead = _INSTEAD.get(option, f"Known: {_KNOWN}.")
            raise InvalidOption(
                f"apply_async() of {self.name} has no option {option!r}. {instead}"
            )
        if isinstance(countdown, int | float) and countdown < 0:
            # Computed from an instant that has just passed.
            countdown = 0
        request = self.using(
            delay=None if countdown is None else _duration("countdown", countdown),
            at=eta,
            expires=_latest_start(expires, countdown=countdown, eta=eta),
            queue=queue,
            priority=priority,
        )
        return request.enqueue(*_listed([*(args or ())]), **_listed({**(kwargs or {})}))

    # Every job waits for the commit of its transaction.
    delay_on_commit = delay
    apply_async_on_commit = apply_async


def with_delay(job: Job[P, R]) -> CeleryJob[P, R]:
    """Give a job the methods ``delay`` and ``apply_async`` of a Celery task.

    For the time of a migration. Goes above ``@job``; remove it when nobody calls them any more.

    Raises:
        InvalidHandler: it was not given a job.
    """
    if not isinstance(job, Job):
        raise InvalidHandler(
            f"@with_delay goes above @job, and takes what that returns, not {job!r}."
        )
    return CeleryJob(job.definition)


def _listed(value: Any) -> Any:
    """Return arguments with lists for tuples, as a task gets them from Celery's JSON."""
    if isinstance(value, list | tuple):
        return [_listed(one) for one in value]
    if isinstance(value, dict):
        return {key: _listed(one) for key, one in value.items()}
    return value


def _latest_start(expires: Any, *, countdown: float | None, eta: datetime | None) -> Any:
    """Return the expiry as ``using`` takes it: Celery counts it from now, and not from the start.

    Raises:
        InvalidOption: it makes no sense.
    """
    if expires is None or isinstance(expires, datetime):
        return expires
    duration = expires if isinstance(expires, timedelta) else _duration("expires", expires)
    if eta is not None:
        return timezone.now() + duration
    return duration - timedelta(seconds=countdown or 0)


def _duration(name: str, seconds: Any) -> timedelta:
    try:
        return timedelta(seconds=seconds)
    except (TypeError, ValueError, OverflowError):
        raise InvalidOption(f"{name} must be a number of seconds, not {seconds!r}.") from None
