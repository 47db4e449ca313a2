"""The ``@job`` decorator and ``schedule()``: declare jobs and their cron schedules."""

from __future__ import annotations

import dataclasses
import logging
from collections.abc import Callable, Iterable, Mapping
from dataclasses import fields
from datetime import date, datetime, timedelta, tzinfo
from types import EllipsisType
from typing import (
    Any,
    Concatenate,
    Final,
    Literal,
    ParamSpec,
    Protocol,
    TypeVar,
    overload,
)

from ..adapters.task_objects import Task, is_task
from ..definitions.definition import JobDefinition, Upcaster
from ..definitions.gates.breakers import Breaker, RetryBudget
from ..definitions.gates.limits import Limit
from ..definitions.registry import registry
from ..definitions.retries import BackoffPolicy
from ..definitions.schedules.declaration import Schedule, ScheduleOptions, build_schedule
from ..definitions.schedules.tasks import definition_to_declare, read_task_schedule_options
from ..exceptions import InvalidHandler, InvalidSchedule
from ..handler.chunks import ChunkedJob
from ..handler.context import JobContext, running_job
from ..parsing import Duration
from ..parsing.suggestions import suggest
from .jobs import ContextJob, Job
from .web_requests import is_in_request

P = ParamSpec("P")
R = TypeVar("R")

logger = logging.getLogger("django_pgjobs")

#: The payload size limit at import time, when settings aren't read yet.
#: ``migrate`` checks the real limit.
_ANY_SIZE: Final = 2**31

#: The schedule options that ``@job`` accepts. Its schedule uses the job's queue and priority.
SCHEDULE_OPTIONS: Final = frozenset(
    {"cron", "every", "start_at", "end_at", "timezone"}
    | {"catch_up", "catch_up_limit", "overlap", "jitter", "expires"}
)


class _Unannotated:
    """Matches only a first parameter that accepts anything.

    Type checkers can't tell whether such a parameter is a context, so they don't check that job.
    """


class Decorator(Protocol):
    """The decorator that ``@job(…)`` returns."""

    @overload
    def __call__(
        self, function: Callable[Concatenate[_Unannotated, ...], R], /
    ) -> Job[..., R]: ...

    @overload
    def __call__(self, function: Callable[[list[ChunkedJob]], R], /) -> Job[..., R]: ...

    @overload
    def __call__(
        self, function: Callable[Concatenate[JobContext, P], R], /
    ) -> ContextJob[P, R]: ...

    @overload
    def __call__(self, function: Callable[P, R], /) -> Job[P, R]: ...


@overload
def job(function: Callable[Concatenate[_Unannotated, ...], R], /) -> Job[..., R]: ...


@overload
def job(function: Callable[Concatenate[JobContext, P], R], /) -> ContextJob[P, R]: ...


@overload
def job(function: Callable[P, R], /) -> Job[P, R]: ...


@overload
def job(
    *,
    name: str | None = None,
    former_names: str | Iterable[str] = (),
    queue: str | None = None,
    priority: int = 0,
    max_attempts: int | None = None,
    timeout: Duration | Literal[False] | None = None,
    progress_timeout: Duration | None = None,
    retry_on: type[Exception] | Iterable[type[Exception]] = (),
    discard_on: type[Exception] | Iterable[type[Exception]] = (),
    backoff: BackoffPolicy | None = None,
    breaker: Breaker | str | None = None,
    retry_budget: RetryBudget | float | None = None,
    limits: Limit | Iterable[Limit] = (),
    concurrency: int | None = None,
    tenant_by: str | None = None,
    group_by: str | Iterable[str] = (),
    unique_by: str | Iterable[str] | None = None,
    unique_for: Duration | None = None,
    debounce: Duration | None = None,
    debounce_at_most: Duration | None = None,
    on_failure: Job[..., Any] | None = None,
    payload_version: int = 1,
    upcast: Upcaster | None = None,
    atomic: bool = False,
    schema: type[Any] | None = None,
    chunk: int | None = None,
    keep_logs: str | None = None,
    pool: str | None = None,
    encrypt: bool | str | Iterable[str] | None = None,
    redact: str | Iterable[str] = (),
    large_payload: bool = False,
    cron: str | None = ...,
    every: timedelta | float | str | None = None,
    start_at: date | str | None = None,
    end_at: date | str | None = None,
    timezone: str | tzinfo | None = None,
    catch_up: str = "skip",
    catch_up_limit: int = 100,
    overlap: str = ...,
    jitter: timedelta | float | str = timedelta(0),
    expires: timedelta | float | str | None = None,
) -> Decorator: ...


def job(function: Callable[..., Any] | None = None, /, **options: Any) -> Any:
    """Declare a function as a job: ``@job`` or ``@job(queue="email")``.

    A duration is a timedelta, a number of seconds, or text such as ``"5 min"``.

    Args:
        function: the handler, sync or async. Its first parameter may be a JobContext.
        name: unique in the project. Defaults to the function's import path.
        former_names: names that the job had before it was moved or renamed. Workers also run the
            jobs that are stored under them.
        queue: defaults to ``PGJOBS["DEFAULT_QUEUE"]``.
        priority: among the jobs of one tenant, higher values are claimed first.
        max_attempts: attempts before the job is dead. Defaults to
            ``PGJOBS["DEFAULT_MAX_ATTEMPTS"]``.
        timeout: the longest that one attempt may run. Defaults to ``PGJOBS["DEFAULT_TIMEOUT"]``,
            unless the job has a ``progress_timeout``. False means no limit.
        progress_timeout: the attempt counts as lost if the value reported by
            ``context.progress()`` doesn't change for this long.
        retry_on: exceptions to retry that are not retried by default.
        discard_on: exceptions that make the job dead at once, because a retry can't succeed.
        backoff: the delay before a retry: an exponential Backoff, a fixed duration, or a function
            of the attempt number and the exception.
        breaker: a circuit breaker or its name. While it is open, the job is blocked.
        retry_budget: a RetryBudget, or the allowed ratio of retries to successes. Retries beyond
            it are delayed.
        limits: rate limits and concurrency limits that it shares with other jobs.
        concurrency: how many of these jobs may run at once, across all workers.
        tenant_by: the name of the argument that holds the job's tenant: an id, a UUID or a string.
            ``using(tenant=…)`` overrides it.
        group_by: one or more argument names. Jobs with equal values run one at a time, in the
            order in which they were committed.
        unique_by: one or more argument names. While a job with equal values is unfinished, an
            enqueue returns that job. An empty list allows one job, whatever its arguments.
        unique_for: a job stays unique for this long after its enqueue, even if it has finished.
        debounce: run this long after the latest enqueue, with that enqueue's arguments. Until the
            job starts, each enqueue with equal values updates and postpones it.
        debounce_at_most: the longest that it can be postponed, counted from the first enqueue.
        on_failure: a job to enqueue when one of these jobs ends up dead or cancelled.
        payload_version: the version of the arguments, stored with each job. Increase it when they
            change, so that workers with older code leave the job to newer ones.
        upcast: a function that takes an older job's arguments and version, and returns arguments
            of the current version.
        atomic: run the handler in the transaction that also records its success, so that its
            writes to that database happen exactly once.
        schema: a pydantic model or a dataclass that validates the arguments.
        chunk: the handler takes a list of up to this many jobs in one call.
        keep_logs: which attempts keep the handler's log lines: ``"failed"``, ``"all"`` or
            ``"none"``. Defaults to ``PGJOBS["KEEP_LOGS"]``.
        pool: where a worker runs it: ``"threads"``, ``"async"`` or ``"processes"``.
        encrypt: True, or the names of the arguments to encrypt at rest. Defaults to
            ``PGJOBS["ENCRYPT"]``.
        redact: the names of arguments that the admin and ``pgjobs_show`` don't display.
            Sentry and traces get only the class and the stack of such a job's errors.
        large_payload: accept arguments up to ``PGJOBS["MAX_STORED_PAYLOAD_BYTES"]`` at an enqueue,
            and keep them in the job's row.
        cron: run it on a schedule, such as ``"0 6 * * *"``. None declares no schedule.
        every: run it at this interval instead. The options below require ``cron`` or ``every``.
        start_at: schedule no run before this. It is the first run of ``every``.
        end_at: schedule no run after this.
        timezone: the schedule's time zone, such as ``"Europe/Berlin"``. Defaults to the project's.
        catch_up: what to do about missed runs: ``"skip"``, ``"catch_up"`` or ``"collapse"``.
        catch_up_limit: the most missed runs to catch up on.
        overlap: what to do when the previous run is unfinished: ``"allow"``, ``"skip"`` or
            ``"queue_one"``. Without it, the runs wait for each other.
        jitter: delay each run by up to this long, to spread the load.
        expires: cancel a run that hasn't started this long after it became due.

    Raises:
        InvalidHandler: the function can't be a handler, or an option is invalid.
        InvalidSchedule: a schedule option is invalid.
        DuplicateJobName: another function has the same name.
    """
    if isinstance(function, str):
        raise InvalidHandler(
            f"@job takes its options by name: write @job(queue={function!r}) or "
            f"@job(name={function!r})."
        )
    if function is not None:
        return _declare(function, options)
    return lambda handler: _declare(handler, options)


def schedule(
    job: Job[..., Any] | Task,
    *,
    cron: str | EllipsisType | None = ...,
    name: str | None = None,
    arguments: Mapping[str, Any] | None = None,
    **options: Any,
) -> None:
    """Declare a schedule for a job, next to ``@job`` declarations. A job may have several.

    ``manage.py migrate`` writes it to the database. In a view or a job, this stores nothing
    and logs a warning: call ``operations.put_schedule()`` there.

    Args:
        job: a function decorated with ``@job``, or a Django task.
        cron: five fields, or six with the seconds last, or a shortcut such as ``@daily``. None
            declares no schedule, unless you pass ``every``.
        name: unique among a tenant's schedules. Defaults to the job's name.
        arguments: the handler's arguments, by name.
        **options: the other fields of :class:`ScheduleOptions`: every (in place of ``cron``),
            start_at, end_at, timezone, tenant, queue, priority, max_attempts, catch_up,
            catch_up_limit, overlap, jitter, expires.

    Raises:
        InvalidSchedule: an option is invalid, the arguments don't match the handler, or another
            schedule has the same name.
    """
    if isinstance(job, Job):
        definition = job.definition
    elif is_task(job):
        definition = definition_to_declare(job)
        options = read_task_schedule_options(job, definition, arguments) | options
    else:
        raise InvalidSchedule(
            f"schedule() takes a function decorated with @job or @task, not {job!r}."
        )
    # ``...`` means that cron was left out, which is an error without ``every``. None is allowed.
    if cron is not ...:
        options["cron"] = cron
    new_schedule = declare_schedule(definition, name=name, arguments=arguments, **options)
    if new_schedule is not None and (is_in_request() or running_job()):
        logger.warning(
            "schedule() was called at run time, so the schedule %r is not stored and won't fire. "
            "Call django_pgjobs.operations.put_schedule(), or declare it in a jobs module.",
            name or definition.name,
        )


def _declare(function: Callable[..., Any], options: dict[str, Any]) -> Job[Any, Any]:
    _check_names(options)
    schedule_options = {name: options[name] for name in options if name in SCHEDULE_OPTIONS}
    options = {name: options[name] for name in options if name not in SCHEDULE_OPTIONS}
    if options.get("name") is None:
        options["name"] = _default_name(function)
    if isinstance(options.get("on_failure"), Job):
        options["on_failure"] = options["on_failure"].definition
    definition = JobDefinition(function=function, **options)
    registry.add(definition)
    if schedule_options:
        declare_schedule(definition, **schedule_options)
    return ContextJob(definition) if definition.takes_context else Job(definition)


def _check_names(options: Iterable[str]) -> None:
    valid_options = (*_OPTIONS, *sorted(SCHEDULE_OPTIONS))
    for option in options:
        if option not in valid_options:
            hint = suggest(option, valid_options)
            raise InvalidHandler(f"@job has no option {option!r}. {hint}")


def _default_name(function: Callable[..., Any]) -> str:
    module = getattr(function, "__module__", "?")
    return f"{module}.{getattr(function, '__qualname__', repr(function))}"


_OPTIONS = tuple(
    field.name for field in fields(JobDefinition) if field.init and field.name != "function"
)


def declare_schedule(
    definition: JobDefinition,
    *,
    name: str | None = None,
    arguments: Mapping[str, Any] | None = None,
    **options: Any,
) -> Schedule | None:
    """Register a schedule for a job, unless None has turned it off. See ``schedule()``.

    Raises:
        InvalidSchedule: it is invalid, or another schedule has the same name.
    """
    valid_names = [field.name for field in dataclasses.fields(ScheduleOptions)]
    for option in options:
        if option not in valid_names:
            raise InvalidSchedule(
                f"A schedule has no option {option!r}. {suggest(option, valid_names)}"
            )
    if options.get("cron") is None and options.get("every") is None:
        if "cron" in options or "every" in options:
            return None
        hint = (
            " Without a schedule, enqueue with using(expires=…)." if "expires" in options else ""
        )
        raise InvalidSchedule(
            f"A schedule of {definition.name} needs cron, such as cron='0 6 * * *', or every, "
            f"such as every=timedelta(minutes=90).{hint}"
        )
    schedule = build_schedule(
        definition,
        ScheduleOptions(**options),
        name=name,
        arguments={} if arguments is None else arguments,
        max_payload_bytes=_ANY_SIZE,
        has_explicit_tenant="tenant" in options,
    )
    registry.add_schedule(schedule)
    start = options.get("start_at")
    if isinstance(start, datetime) and start.microsecond:
        logger.warning(
            "The start_at of schedule %r seems to come from now(). Each migrate then restarts "
            "its interval, so it may never fire. Use a fixed time.",
            schedule.name,
        )
    return schedule
