"""Celery's ``delay()`` and ``apply_async()`` for jobs, to ease a migration."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import UTC, datetime, timedelta
from typing import Any, Final, ParamSpec, TypeVar

from ..exceptions import InvalidHandler, InvalidOption
from ..parsing import Duration, ParseError, parse_duration
from ..producer.enqueued import EnqueuedJob
from ..producer.jobs import Job

P = ParamSpec("P")
R = TypeVar("R")

_LEAVE_OUT: Final = "Remove it: there is no broker. The job is written in your transaction."

#: What to do instead of each unsupported Celery option.
_INSTEAD: Final = {
    "chord": "Use enqueue_batch([…], on_success=…).",
    "compression": _LEAVE_OUT,
    "connection": _LEAVE_OUT,
    "exchange": "Use queue=… instead.",
    "group_id": "Use enqueue_batch([…]).",
    "headers": "Use using(meta=…).enqueue(…).",
    "ignore_result": "Remove it: a job has a result only if its handler returns one.",
    "link": "Enqueue the other job with using(after=…).",
    "link_error": "Enqueue the other job with using(after_failed=…).",
    "max_retries": "Use @job(max_attempts=…).",
    "producer": _LEAVE_OUT,
    "retry": _LEAVE_OUT,
    "retry_policy": _LEAVE_OUT,
    "routing_key": "Use queue=… instead.",
    "serializer": "Remove it: arguments are always stored as JSON.",
    "soft_time_limit": "Use @job(timeout=…).",
    "task_id": "Use using(idempotency_key=…).enqueue(…).",
    "time_limit": "Use @job(timeout=…).",
}
_KNOWN: Final = "countdown, eta, expires, queue, priority"


class CeleryJob(Job[P, R]):
    """A job that can be enqueued like a Celery task. Created by ``with_delay``."""

    def delay(self, /, *args: P.args, **kwargs: P.kwargs) -> EnqueuedJob:
        """Enqueue the job in the current transaction, like ``enqueue``."""
        return self.apply_async(args, kwargs)

    def apply_async(
        self,
        args: Iterable[Any] | None = None,
        kwargs: Mapping[str, Any] | None = None,
        *,
        countdown: Duration | None = None,
        eta: datetime | None = None,
        expires: Duration | datetime | None = None,
        queue: str | None = None,
        priority: int | None = None,
        **others: Any,
    ) -> EnqueuedJob:
        """Enqueue the job in the current transaction, with Celery's options.

        Args:
            args: The handler's positional arguments.
            kwargs: The handler's keyword arguments.
            countdown: Seconds to wait before the job may start.
            eta: The earliest time at which the job may start. A naive one is in UTC, as in Celery.
            expires: The latest time at which it may start, or the seconds from now until then.
            queue: Overrides the job's queue.
            priority: Jobs with a higher priority are claimed first, as with RabbitMQ.
            **others: Not supported. The error says what to use instead.

        Raises:
            InvalidOption: An option is not supported, or its value is invalid.
            InvalidPayload: As for ``enqueue``.
        """
        for option in others:
            instead = _INSTEAD.get(option, f"Supported options: {_KNOWN}.")
            raise InvalidOption(
                f"{self.name}.apply_async() does not support the option {option!r}. {instead}"
            )
        # A negative countdown was probably computed from a time that has just passed.
        delay = None if countdown is None else max(_duration("countdown", countdown), timedelta(0))
        eta, expires = naive_as_utc(eta), naive_as_utc(expires)
        request = self.using(
            delay=delay,
            at=eta,
            expires=_latest_start(expires, delay=delay, eta=eta),
            queue=queue,
            priority=priority,
        )
        return request.enqueue(*_listed([*(args or ())]), **_listed({**(kwargs or {})}))

    # Every job already waits for its transaction to commit.
    delay_on_commit = delay
    apply_async_on_commit = apply_async


def with_delay(job: Job[P, R]) -> CeleryJob[P, R]:
    """Add Celery's ``delay`` and ``apply_async`` methods to a job during a migration.

    Put this decorator above ``@job``, and remove it when nothing calls those methods anymore.

    Raises:
        InvalidHandler: The decorated object is not a job.
    """
    if not isinstance(job, Job):
        raise InvalidHandler(f"@with_delay must be placed above @job. It received {job!r}.")
    return CeleryJob(job.definition)


def naive_as_utc(value: Any) -> Any:
    """Read a naive datetime as Celery does. Other values are returned unchanged."""
    is_naive = isinstance(value, datetime) and value.utcoffset() is None
    return value.replace(tzinfo=UTC) if is_naive else value


def _listed(value: Any) -> Any:
    """Convert tuples to lists, as Celery's JSON serializer does."""
    if isinstance(value, list | tuple):
        return [_listed(one) for one in value]
    if isinstance(value, dict):
        return {key: _listed(one) for key, one in value.items()}
    return value


def _latest_start(expires: Any, *, delay: timedelta | None, eta: datetime | None) -> Any:
    """Convert ``expires``: Celery counts it from now, and we from the earliest start."""
    if expires is None or isinstance(expires, datetime):
        return expires
    duration = _duration("expires", expires)
    if eta is not None:
        return datetime.now(UTC) + duration
    return duration - (delay or timedelta(0))


def _duration(name: str, seconds: Any) -> timedelta:
    try:
        return parse_duration(seconds)
    except ParseError as error:
        raise InvalidOption(f"{name}: {error}") from None
