"""The decorator ``@job``, and the functions that enqueue jobs."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, fields, replace
from datetime import timedelta
from functools import update_wrapper
from typing import (
    TYPE_CHECKING,
    Any,
    Concatenate,
    Generic,
    ParamSpec,
    Protocol,
    TypeVar,
    Unpack,
    overload,
)

from asgiref.sync import markcoroutinefunction, sync_to_async
from django.db import connections, transaction

from ..conf import get_settings
from ..definitions.arguments.payloads import other_than_names
from ..definitions.attempts.chunks import ChunkedJob
from ..definitions.attempts.context import JobContext
from ..definitions.definition import JobDefinition, Upcaster, is_text
from ..definitions.gates.breakers import Breaker, RetryBudget
from ..definitions.gates.limits import Limit
from ..definitions.registry import registry
from ..definitions.retries import BackoffPolicy
from ..exceptions import InvalidHandler, InvalidOption, InvalidPayload, InvalidSchedule
from ..store.enqueue import NewJob
from ..store.gates.dependencies import Dependency, keep_outsiders, make_batch
from ..suggestions import suggest
from .enqueued import Batch, EnqueuedJob
from .enqueueing import enqueue_all, enqueue_one, enqueue_or_find, new_job
from .options import EnqueueOptions, EnqueueValues
from .routing import on_common_shard
from .schedules import SCHEDULE_OPTIONS, declare_schedule
from .unique import as_callback

P = ParamSpec("P")
R = TypeVar("R")


# Not frozen: that takes twice as long to make, and bulks make thousands.
@dataclass(slots=True)
class PreparedJob:
    """A job that is ready to be enqueued: made by ``prepare``, taken by ``enqueue_many``."""

    row: NewJob

    def __hash__(self) -> int:
        return hash((self.row.job_name, self.row.tenant_id, self.row.payload))


class JobRequest(Generic[P]):
    """A definition with options, ready to enqueue."""

    def __init__(self, definition: JobDefinition, options: EnqueueOptions) -> None:
        self.definition = definition
        self.options = options

    def using(self, /, **options: Unpack[EnqueueValues]) -> JobRequest[P]:
        """Return the same with other options; see :class:`EnqueueOptions`.

        Raises:
            InvalidOption: there is no such option, or its value makes no sense.
        """
        return JobRequest(self.definition, self.options.changed(**options))

    def prepare(self, /, *args: P.args, **kwargs: P.kwargs) -> PreparedJob:
        """Bind and encode the arguments, for ``enqueue_many``. Writes no row.

        Raises:
            InvalidPayload: they do not fit the handler, or cannot be stored.
        """
        arguments = self.definition.bind(args, kwargs)
        return PreparedJob(new_job(self.definition, self.options, arguments))

    def enqueue(self, /, *args: P.args, **kwargs: P.kwargs) -> EnqueuedJob:
        """Enqueue a job in the transaction that is open on its database or shard.

        It exists when that transaction commits, and never if it rolls back.

        Raises:
            InvalidPayload: the arguments do not fit the handler, or cannot be stored.
                Nothing was written; the transaction is usable.
        """
        arguments = self.definition.bind(args, kwargs)
        return enqueue_one(new_job(self.definition, self.options, arguments))

    async def aenqueue(self, /, *args: P.args, **kwargs: P.kwargs) -> EnqueuedJob:
        """Enqueue from async code, in the transaction of the thread that Django's ORM uses."""
        return await sync_to_async(self.enqueue, thread_sensitive=True)(*args, **kwargs)


class Job(JobRequest[P], Generic[P, R]):
    """A declared job. Calling it calls the function."""

    def __init__(self, definition: JobDefinition) -> None:
        super().__init__(definition, EnqueueOptions())
        # Without the function's attributes: one called enqueue or options would hide ours.
        update_wrapper(self, definition.function, updated=())
        if definition.is_async:
            # For async_to_sync and whoever else asks before calling.
            markcoroutinefunction(self)

    @property
    def name(self) -> str:
        """The job's name."""
        return self.definition.name

    def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> R:
        result: R = self.definition.function(*args, **kwargs)
        return result

    def __repr__(self) -> str:
        return f"<Job {self.name}>"


class ContextJob(Job[P, R]):
    """A declared job whose function takes a JobContext first. An enqueue leaves it out."""

    # Only for type checkers. At run time the context may also be passed by its name.
    if TYPE_CHECKING:

        def __call__(  # type: ignore[override]
            self, context: JobContext, /, *args: P.args, **kwargs: P.kwargs
        ) -> R: ...


class _Unannotated:
    """Accepted as first argument only by functions whose first parameter may be anything.

    For type checkers: whether that is a context cannot be known, so they leave such a job alone.
    """


class Decorator(Protocol):
    """What ``@job(…)`` returns: it takes the function."""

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
    queue: str | None = None,
    priority: int = 0,
    max_attempts: int | None = None,
    timeout: timedelta | None = None,
    progress_timeout: timedelta | None = None,
    retry_on: type[Exception] | Iterable[type[Exception]] = (),
    discard_on: type[Exception] | Iterable[type[Exception]] = (),
    backoff: BackoffPolicy | None = None,
    breaker: Breaker | str | None = None,
    retry_budget: RetryBudget | float | None = None,
    limits: Limit | Iterable[Limit] = (),
    at_a_time: int | None = None,
    group_by: str | Iterable[str] = (),
    unique_by: str | Iterable[str] | None = None,
    unique_for: timedelta | None = None,
    debounce: timedelta | None = None,
    debounce_at_most: timedelta | None = None,
    on_failure: Job[..., Any] | None = None,
    payload_version: int = 1,
    upcast: Upcaster | None = None,
    atomic: bool = False,
    schema: type[Any] | None = None,
    chunk: int | None = None,
    keep_logs: str | None = None,
    pool: str | None = None,
    encrypt: bool | str | Iterable[str] | None = None,
    cron: str = ...,
    timezone: str | None = None,
    catch_up: str = "skip",
    catch_up_limit: int = 100,
    overlap: str = "allow",
    jitter: timedelta = timedelta(0),
    expires: timedelta | None = None,
) -> Decorator: ...


def job(function: Callable[..., Any] | None = None, /, **options: Any) -> Any:
    """Declare a function of a ``jobs.py`` as a job: ``@job`` or ``@job(queue="email")``.

    Args:
        function: the handler, sync or async. It may take a JobContext first.
        name: unique in the project; the function's path unless given. Give one before you move or
            rename a function whose jobs are unfinished.
        queue: where its jobs go; ``PGJOBS["DEFAULT_QUEUE"]`` unless given.
        priority: higher is claimed earlier among the jobs of one tenant.
        max_attempts: how often it is tried before it is dead; ``PGJOBS["DEFAULT_MAX_ATTEMPTS"]``
            unless given.
        timeout: longest run of one attempt.
        progress_timeout: how long the progress reported by ``context.progress()`` may stay
            unchanged before the attempt counts as lost.
        retry_on: exceptions after which it is retried, though by default it would not be.
        discard_on: exceptions after which it is dead at once, because a retry could not succeed.
        backoff: delay before a retry: a Backoff, which doubles; a fixed timedelta; or a function
            of the number of the attempt and the exception.
        breaker: a circuit breaker, or its name. While it is open the job is not claimed.
        retry_budget: a RetryBudget, or the share of the successes that retries may reach; further
            ones wait longer.
        limits: each Limit that its jobs share with others, such as one for an API.
        at_a_time: how many of its jobs run at a time, of all workers.
        group_by: name of an argument, or several: jobs with equal values run one after the other,
            in the order in which they were committed.
        unique_by: name of an argument, or several: while a job with equal values is unfinished, an
            enqueue returns that job. With an empty list there is one job for all values.
        unique_for: how long after its enqueue a job still counts that has finished.
        debounce: so long after the last enqueue the job runs, with the arguments of that one.
            Until it begins, each enqueue with equal values changes it and pushes it back.
        debounce_at_most: how long it can be pushed back, from its first enqueue.
        on_failure: another job, enqueued when one of these has ended without success.
        payload_version: of the arguments, stored with each job. Raise it when they change: workers
            with older code then leave the job to newer ones.
        upcast: a function of the arguments of an older job and their version, which returns those
            of the present one.
        atomic: run the handler in a transaction in which its success is recorded too: exactly once
            for what it does in that database.
        schema: a pydantic model or a dataclass that the arguments must satisfy.
        chunk: run up to so many jobs by one call of the handler, which gets a list of them.
        keep_logs: which attempts keep what the handler has logged: ``"failed"``, ``"all"`` or
            ``"none"``; ``PGJOBS["KEEP_LOGS"]`` unless given.
        pool: where a worker runs it: ``"threads"``, ``"async"`` or ``"processes"``.
        encrypt: True, or the names of arguments to encrypt where they are stored;
            ``PGJOBS["ENCRYPT"]`` unless given.
        cron: run it again and again, such as at ``"0 6 * * *"``. The options below belong to this.
        timezone: of the schedule, such as ``"Europe/Berlin"``; the project's unless given.
        catch_up: what becomes of slots that were missed: ``"skip"``, ``"catch_up"`` or
            ``"collapse"``.
        catch_up_limit: most missed slots that are caught up.
        overlap: what becomes of a slot while the last job is unfinished: ``"allow"``, ``"skip"``
            or ``"queue_one"``.
        jitter: spreads the jobs over so much time after their slots.
        expires: a job that has not started so long after its slot is cancelled.

    Raises:
        InvalidHandler: the function cannot be a handler, or an option makes no sense.
        InvalidSchedule: an option of the schedule makes no sense.
        DuplicateJobName: another function has the name.
    """
    if function is not None:
        return _declare(function, options)
    return lambda handler: _declare(handler, options)


def schedule(
    job: Job[..., Any],
    *,
    cron: str,
    name: str | None = None,
    arguments: Mapping[str, Any] | None = None,
    **options: Any,
) -> None:
    """Declare a schedule of a job, in the ``jobs.py`` of an app. A job may have several.

    ``manage.py migrate`` writes it to the database.

    Args:
        job: what ``@job`` returned.
        cron: when; five fields, or six with the seconds at the end, or ``@daily`` and the like.
        name: unique among the schedules of a tenant; the job's unless given.
        arguments: of the handler, by name.
        **options: the other fields of :class:`ScheduleOptions`: timezone, tenant, queue, priority,
            max_attempts, catch_up, catch_up_limit, overlap, jitter, expires.

    Raises:
        InvalidSchedule: it makes no sense, its arguments do not fit the handler, or another one
            has the name.
    """
    if not isinstance(job, Job):
        raise InvalidSchedule(f"schedule() takes what @job returned, not {job!r}.")
    declare_schedule(job.definition, name=name, arguments=arguments, cron=cron, **options)


def enqueue(
    name: str, arguments: Mapping[str, Any] | None = None, **options: Unpack[EnqueueValues]
) -> EnqueuedJob:
    """Enqueue the job called ``name``, as its own ``using(**options).enqueue`` would.

    Raises:
        UnknownJob: no job of that name is registered in this process.
        InvalidOption: an option does not exist, or its value makes no sense.
        InvalidPayload: the arguments do not fit the handler, or cannot be stored.
    """
    request: JobRequest[...] = JobRequest(registry.get(name), EnqueueOptions().changed(**options))
    return request.enqueue(**_by_name(name, arguments))


def enqueue_many(jobs: Iterable[PreparedJob]) -> list[EnqueuedJob]:
    """Enqueue many prepared jobs at once: all of them or, after an error, none.

    Args:
        jobs: made by ``prepare``, of any definitions.

    Returns:
        One for each, in the order given.

    Raises:
        TypeError: one of them was not made by ``prepare``. Nothing was written.
    """
    return enqueue_all([_row_of(prepared) for prepared in jobs])


def enqueue_batch(
    jobs: Iterable[PreparedJob],
    *,
    name: str = "",
    on_success: PreparedJob | None = None,
    on_failure: PreparedJob | None = None,
    always: PreparedJob | None = None,
) -> Batch:
    """Enqueue jobs that others can wait for together: all of them or, after an error, none.

    More can be added, with ``using(batch=…)``: in the same transaction, and by jobs of the batch
    while they run (``context.batch``).

    Args:
        jobs: made by ``prepare``; may be none.
        name: of the batch, for people.
        on_success: runs when all have succeeded.
        on_failure: runs when all have ended, if one of them has not succeeded.
        always: runs when all have ended.

    Raises:
        TypeError: one of them was not made by ``prepare``. Nothing was written.
        InvalidOption: the name cannot be stored. Nothing was written.
    """
    if not isinstance(name, str) or (name and not is_text(name, sys.maxsize)):
        raise InvalidOption(f"The name of a batch must be text without NUL, not {name!r}.")
    rows = [_row_of(prepared) for prepared in jobs]
    callbacks = [
        (_row_of(prepared), wants)
        for prepared, wants in ((on_success, "success"), (on_failure, "failure"), (always, "end"))
        if prepared is not None
    ]
    with on_common_shard([*rows, *(row for row, _ in callbacks)]):
        return _write_batch(name, rows, callbacks)


def _write_batch(name: str, rows: list[NewJob], callbacks: list[tuple[NewJob, str]]) -> Batch:
    alias = get_settings().database
    with transaction.atomic(using=alias):
        batch = Batch(make_batch(connections[alias], name=name))
        members = enqueue_or_find([replace(row, batch_id=batch.id) for row in rows])
        # Those that hold the idempotency keys of members are in no batch, or in another.
        others = {member.id for member in members if not member.created}
        if outsiders := others - {member.id for member in members if member.created}:
            keep_outsiders(connections[alias], batch.id, outsiders)
        for row, wants in callbacks:
            parents = (*row.dependencies, Dependency(batch.id, True, wants))
            enqueue_one(replace(as_callback(row), dependencies=parents))
    return batch


def _by_name(name: str, arguments: Mapping[str, Any] | None) -> dict[str, Any]:
    if arguments is None:
        return {}
    if isinstance(arguments, Mapping) and all(isinstance(key, str) for key in arguments):
        return dict(arguments)
    raise InvalidPayload(
        f"The arguments of {name} must be a dict with the names of parameters as keys, "
        f"not {other_than_names(arguments)}."
    )


def _row_of(prepared: PreparedJob) -> NewJob:
    if isinstance(prepared, PreparedJob):
        return prepared.row
    raise TypeError(f"Expected what prepare() returns, as in my_job.prepare(…), not {prepared!r}.")


def _declare(function: Callable[..., Any], options: dict[str, Any]) -> Job[Any, Any]:
    known = (*_OPTIONS, *sorted(SCHEDULE_OPTIONS))
    for option in options:
        if option not in known:
            raise InvalidHandler(f"@job has no option {option!r}. {suggest(option, known)}")
    of_schedule = {name: options[name] for name in options if name in SCHEDULE_OPTIONS}
    options = {name: options[name] for name in options if name not in SCHEDULE_OPTIONS}
    options = {"name": None, **options}
    if options["name"] is None:
        options["name"] = _default_name(function)
    if isinstance(options.get("on_failure"), Job):
        options["on_failure"] = options["on_failure"].definition
    definition = JobDefinition(function=function, **options)
    registry.add(definition)
    if of_schedule:
        declare_schedule(definition, **of_schedule)
    return ContextJob(definition) if definition.takes_context else Job(definition)


def _default_name(function: Callable[..., Any]) -> str:
    module = getattr(function, "__module__", "?")
    return f"{module}.{getattr(function, '__qualname__', repr(function))}"


_OPTIONS = tuple(
    field.name for field in fields(JobDefinition) if field.init and field.name != "function"
)
