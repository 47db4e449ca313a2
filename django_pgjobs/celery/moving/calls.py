"""Celery's ``delay()`` and ``apply_async()`` for jobs, to ease a migration."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime, timedelta
from typing import Any, Final, ParamSpec, TypeVar
from uuid import uuid4

from asgiref.sync import async_to_sync

from ...exceptions import InvalidHandler, InvalidOption
from ...handler.context import JobContext
from ...parsing import Duration, ParseError, parse_duration
from ...producer.handles.enqueued import EnqueuedJob
from ...producer.jobs import Job

P = ParamSpec("P")
R = TypeVar("R")

_LEAVE_OUT: Final = "Remove it: there is no broker. The job is written in your transaction."

#: Options about the broker or the result backend, which don't change what the handler does.
_IGNORED: Final = frozenset({"compression", "ignore_result", "retry", "retry_policy"})

#: What to do instead of each unsupported Celery option.
_INSTEAD: Final = {
    "chord": "Use enqueue_batch([…], on_success=…).",
    "connection": _LEAVE_OUT,
    "exchange": "Use queue=… instead.",
    "group_id": "Use enqueue_batch([…]).",
    "link": "Enqueue the other job with using(after=…).",
    "link_error": "Enqueue the other job with using(after_failed=…).",
    "max_retries": "Use @job(max_attempts=…).",
    "producer": _LEAVE_OUT,
    "routing_key": "Use queue=… instead.",
    "serializer": "Remove it: arguments are always stored as JSON.",
    "soft_time_limit": "Use @job(timeout=…).",
    "task_id": "Use using(unique_key=…).enqueue(…).",
    "time_limit": "Use @job(timeout=…).",
}
_SUPPORTED_OPTIONS: Final = "countdown, eta, expires, queue, priority, headers"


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
        headers: Mapping[str, Any] | None = None,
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
            headers: Stored as the job's ``meta``.
            **others: ``ignore_result``, ``compression``, ``retry``, ``retry_policy`` and
                ``serializer="json"`` are ignored, like Celery's other options if they are None.
                For the rest, the error says what to use instead.

        Raises:
            InvalidOption: An option is not supported, or its value is invalid.
            InvalidPayload: As for ``enqueue``.
        """
        for option, value in others.items():
            is_default = option in _INSTEAD and value is None
            if is_default or option in _IGNORED or (option, value) == ("serializer", "json"):
                continue
            instead = _INSTEAD.get(option, f"Supported options: {_SUPPORTED_OPTIONS}.")
            raise InvalidOption(
                f"{self.name}.apply_async() does not support the option {option!r}. {instead}"
            )
        # A negative countdown was probably computed from a time that has just passed.
        delay = None if countdown is None else max(_duration("countdown", countdown), timedelta(0))
        eta = naive_as_utc(eta)
        expires = naive_as_utc(expires)
        request = self.using(
            delay=delay,
            at=eta,
            expires=_latest_start(expires, delay=delay, eta=eta),
            queue=queue,
            priority=priority,
            meta=_as_json({**headers}) if headers else None,
        )
        return request.enqueue(*_as_json([*(args or ())]), **_as_json({**(kwargs or {})}))

    def apply(
        self,
        args: Iterable[Any] | None = None,
        kwargs: Mapping[str, Any] | None = None,
        *,
        throw: bool = False,
    ) -> Any:
        """Call the handler once, in this thread, and return Celery's ``EagerResult``.

        Nothing is enqueued or retried. Celery must be installed.

        Args:
            args: The handler's positional arguments.
            kwargs: The handler's keyword arguments.
            throw: Raise the handler's exception now, instead of in the result's ``get()``.
        """
        from celery.result import EagerResult  # noqa: PLC0415

        definition = self.definition
        call = async_to_sync(definition.function) if definition.is_async else definition.function
        context = [JobContext(id=0, name=self.name)] if definition.takes_context else []
        try:
            result = call(*context, *(args or ()), **(kwargs or {}))
            state = "SUCCESS"
        except Exception as error:
            if throw:
                raise
            result = error
            state = "FAILURE"
        return EagerResult(str(uuid4()), result, state)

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


def _as_json(value: Any) -> Any:
    """Convert tuples to lists and keys to strings, as Celery's JSON serializer does."""
    if isinstance(value, list | tuple):
        return [_as_json(element) for element in value]
    if isinstance(value, dict):
        return {_as_key(key): _as_json(nested) for key, nested in value.items()}
    return value


def _as_key(key: Any) -> Any:
    return json.dumps(key) if key is None or isinstance(key, int | float) else key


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
